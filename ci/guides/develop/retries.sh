# shellcheck shell=bash source=ci/guides/clients.sh
. "$ci/guides/clients.sh"
require script
operator topic create Orders --queues 1
operator group create workers
operator group create billing
use_account shop-lead Topic:Orders=All Group:accounting=All Group:workers=All Group:billing=All
id=$(hotfire produce -t Orders --print-id 'order 1')
hotfire consume -t Orders -g billing --from first --max 1

run 'hotfire group create'
run 'hotfire consume'
await 'hotfire dlq list'
run 'hotfire group update'

# Only a terminal shows the column STATUS.
replace 'hotfire dlq list -g accounting' "NO_COLOR=1 script -qec 'hotfire dlq list -g accounting' /dev/null"
run 'hotfire dlq list -g'
run 'hotfire dlq retry'
verify '^order 1$' timeout 60 hotfire consume -t Orders -g accounting --max 1

replace 7F000001AC94B77B9CAA02681D3F0000 "$id"
run 'hotfire message redeliver'
verify '^order 1$' timeout 60 hotfire consume -t Orders -g billing --max 1
