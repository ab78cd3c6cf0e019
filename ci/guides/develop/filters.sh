# shellcheck shell=bash source=ci/guides/clients.sh
. "$ci/guides/clients.sh"
operator topic create Sales
operator topic create Orders
operator group create billing
use_account shop-app Topic:Sales=Pub,Sub Topic:Orders=Sub Group:billing=Sub

# The comparison ignores numbers and further lines, so it cannot distinguish the two sales.
expect_only() { [ "$output" = "$1" ] || fail "the filter did not select only $1: $output"; }
run 'hotfire produce'
run 'hotfire produce'
run 'hotfire consume -t Sales --tag'
expect_only 'sale 2'
run 'hotfire consume -t Sales --sql "region'
expect_only 'sale 1'
run "hotfire consume -t Sales --sql 'price > AND" 2
run "hotfire consume -t Sales --sql 'price > 7'"
expect_only 'sale 1'

hotfire consume -t Orders -g billing --tag paid >"$SCRATCH/old.log" 2>&1 &
hotfire consume -t Orders -g billing --tag 'paid||refunded' >"$SCRATCH/new.log" 2>&1 &
use_account shop-lead Topic:Orders=All Group:billing=All
await 'hotfire group show'
run 'hotfire group update'
