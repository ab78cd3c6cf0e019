# shellcheck shell=bash source=ci/guides/clients.sh
. "$ci/guides/clients.sh"
operator topic create Orders
operator topic create payments
operator account delete shop-app --yes

# log_in NAME: saves a context with the secret key in the last output.
log_in() {
  sed -n 's/^secret key: //p' <<<"$output" | hotfire context add "$1" -n "$(reference .namesrv)" \
    --tls-config "$(reference .caFile)" --access-key "$1" --secret-file -
}

run 'hotfire account create shop-app'
log_in shop-app
hotfire --context shop-app produce -t Orders 'order 1'

# crates/server/tests/hotfire/roles.rs tests the table of the roles.
for role in team-app team-lead monitor auditor; do
  run "hotfire account create $role"
  log_in "$role"
done
verify 'no problems found' hotfire --context monitor cluster check
run 'hotfire account explain'

denial=$(block text)
! output=$(hotfire --context team-app consume -t payments --until-end 2>&1) || fail "team-app can read payments"
[[ $output = *"$denial"* ]] || fail "the denial differs from the page: $output"
bash -c "$(cut -d '"' -f 4 <<<"$denial")"
hotfire --context team-app consume -t payments --until-end
run 'hotfire account update'

run_inline 'hotfire account update shop-app'
! hotfire --context shop-app produce -t Orders 'order 2' 2>/dev/null || fail "the old key still works"
log_in shop-app
hotfire --context shop-app produce -t Orders 'order 2'

block yaml >plain_acl.yml
run_inline 'hotfire account explain the-shop'
expect '^Pub +yes'
