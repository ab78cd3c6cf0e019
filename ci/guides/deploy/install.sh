# shellcheck shell=bash
# No reference cluster.
. "$ci/guides/nodes.sh"

omit 'cargo install' 'it needs a release build; ci/deploy/artifacts in ci/nightly installs with Cargo'
start 'hotfire standalone'
stop "$server"

# The limit is a poor result on every machine, and the address is a bad result.
ulimit -n 1024
replace 'hotfire doctor' 'hotfire doctor --set brokerIP1=127.0.0.1'
run 'hotfire doctor' 1
expect '^bad +advertised address'

omit 'tar' 'it needs a release build; ci/deploy/artifacts in ci/nightly unpacks the tarball'
omit 'sudo install' 'it needs root and the tarball'
replace 'hotfire standalone' 'hotfire standalone --data tarball --set brokerName=broker-a'
start 'hotfire standalone'
await_output '^broker-a ' hotfire replica status

for prefix in useradd 'install -d' 'install -d' 'cp conf' 'cp systemd' systemctl 'sudo systemctl'; do
  omit "$prefix" 'it sets up systemd services as root'
done
omit 'sudo apt' "it needs root's package manager"

replace packaging/ "$ci/../packaging/"
run 'cd packaging/compose'
replace 'docker compose exec namesrv ' ''
run 'docker compose exec'
expect '^broker-a '
for action in build run 'compose up' 'compose kill' 'compose start' 'compose down'; do
  omit "docker $action" 'it needs Docker'
done
