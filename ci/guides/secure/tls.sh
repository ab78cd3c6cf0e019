# shellcheck shell=bash source=ci/guides/clients.sh
. "$ci/guides/clients.sh"
require openssl
ln -s "$(reference .setupDirectory)" prod
cp prod/operator/ca.pem .
for index in 0 1 2; do replace "mq$((index + 1)).example" "$(reference ".nodes[$index].host")"; done
operator topic create Orders
operator account update shop-app --allow Topic:Orders=Pub

HOTFIRE_ACCESS_KEY=shop-app HOTFIRE_SECRET_KEY=$(reference .teams[0].application.secretKey) run 'hotfire -n'

# copy_certificates: copies ca.pem and node.pem to every node and gateway.
copy_certificates() {
  local directory
  for directory in $(reference '.nodes[].directory, .gateway.directory'); do
    cp prod/*"${directory##*/}"/{ca,node}.pem "$directory"
  done
}
serial() { openssl x509 -noout -serial; }
served_serial() { openssl s_client -connect "$(reference .nodes[0].broker)" 2>/dev/null | serial; }

run 'hotfire cluster renew'
copy_certificates
verify "$(serial <"prod/$(reference .nodes[0].host)/node.pem")" served_serial

run 'hotfire cluster rotate-ca'
for step in switch finish; do
  copy_certificates
  hotfire cluster rotate-ca prod "$step" --timeout 2m
done
copy_certificates
verify 'no problems found' hotfire cluster check

# The later steps restart the nodes, which `cargo xtask lifecycle` does.
run 'hotfire cluster rotate-secret'
verify '^next: ' cat "prod/$(reference .nodes[0].host)/cluster.secret"

run '(umask 077'
port=$("$XTASK" free-ports 1)
block properties 2 | sed "s|/etc/hotfire|$PWD|" >broker.conf
printf '%s\n' "listenPort=$((port + 10))" "storePathRootDir=$PWD/store" >>broker.conf
# The exit code also depends on the checks of this machine.
take 'hotfire doctor'
attempt 0 || attempt 1 || fail_example
