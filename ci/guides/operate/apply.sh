# shellcheck shell=bash source=ci/guides/clients.sh
. "$ci/guides/clients.sh"
block yaml >mq.yaml
run 'hotfire apply mq.yaml'

operator group create team_billing
run 'hotfire export --format'
hotfire apply mq.yaml --check --prune

run_inline 'hotfire topic update'
run 'hotfire apply mq.yaml --check' 1
operator apply mq.yaml

operator topic create team_orders
operator produce -t team_orders one two three
operator group reset team_billing -t team_orders --to first
await 'hotfire apply mq.yaml --prune --dry-run'

use_account shop-lead 'Topic:team_*=All' 'Group:team_*=All'
mkdir mq
run 'hotfire export --prefix'
verify '^prefix: team_$' cat mq/team.yaml
run 'hotfire apply mq/team.yaml'
export HOTFIRE_CONTEXT=operator
run 'hotfire apply mq/ '
hotfire topic show shop_events >/dev/null

# The pipeline stops at the unlisted topic, but revokes the permissions that shop-lead has gained.
take 'hotfire apply mq.yaml --prune --confirm'
attempt 1 || fail_example
expect 'delete topic team_orders'
operator topic delete team_orders --yes
attempt 0 || fail_example
expect 'revoke .*Topic:team_'
hotfire apply mq.yaml --check --prune

block yaml 2 | sed 's/^cluster: production/cluster: DefaultCluster/' >mq.yaml
install -D "$(reference .teams[0].application.secretFile)" secrets/shop
operator apply mq.yaml --confirm rules
hotfire apply mq.yaml --check

block yaml | sed s/queues/qeues/ >mq.yaml
run 'hotfire apply mq.yaml' 2
