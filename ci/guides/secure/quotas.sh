# shellcheck shell=bash source=ci/guides/clients.sh
. "$ci/guides/clients.sh"
operator topic create Orders

run 'hotfire quota set --topic'
run 'hotfire quota set --account'
run 'hotfire quota list'
run 'hotfire quota set --topic'
verify '^topic +Orders +1,?000 ' hotfire quota list

run_inline 'hotfire quota delete'
output=$(hotfire quota list)
[[ $output != *Orders* ]] || fail "the quota still exists"
