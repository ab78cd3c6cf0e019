# shellcheck shell=bash
omit 'kill' 'the step "tutorial" of ci/full stops these servers, at the end of ci/manual-cluster.md'

cd "$(reference '.nodes[0].directory')"
replace 'sudo -u hotfire ' ''
replace /etc/hotfire/ ''
# The node's loopback address is a bad result.
run 'sudo -u hotfire hotfire doctor' 1
expect '^bad +advertised address'
expect '^good +cluster traffic'
omit 'sudo systemctl' 'it needs systemd'
