# shellcheck shell=bash source=ci/guides/clients.sh
. "$ci/guides/clients.sh"
operator topic create Orders --queues 1
operator topic create Payments
operator group create billing --retry-policy 10m
operator group create shipping
use_account shop-lead Topic:Orders=All Topic:Payments=All Group:billing=All Group:shipping=All
hotfire produce -t Orders --key o-1 'order 1'
hotfire consume -t Orders -g billing --from first --max 1 --reject
hotfire consume -t Orders -g shipping --from first --max 1

await 'hotfire message query'

hotfire produce -t Payments -p region=eu 'payment 1'
hotfire produce -t Payments -p region=us 'payment 2'
use_account shop-app Topic:Orders=Pub,Sub Topic:Payments=Sub
start 'hotfire consume -t Orders'
verify 'order 1' cat "$example.actual"
hotfire produce -t Orders 'order 2'
verify 'order 2' cat "$example.actual"
stop "$server"

run 'hotfire consume -t Payments'
expect 'region=us.*payment 2'
[[ $output != *'payment 1'* ]] || fail "the filter selected another region: $output"
