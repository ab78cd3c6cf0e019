# shellcheck shell=bash
. "$ci/guides/nodes.sh"
ln -s "$(reference .setupDirectory)" prod

# install_node HOST: copies the host's directory and the bucket's credentials, and starts the node with an empty store.
install_node() {
  retry 120 test -d "prod/$1"
  rm -rf "$1"
  cp -a "prod/$1" .
  cp "$(reference '.nodes[0].directory')/s3.properties" "$1"
  start_node "$1" "$1"
}

omit 'sudo systemctl restart' 'it needs systemd'
kill_node "${hosts[2]}"
start_node "${hosts[2]}" "$(reference '.nodes[2].directory')"
replace 'sleep 5' '((SECONDS < 120)); sleep 1'
run 'until hotfire cluster check'

await_output 'n0 is (now|already) the leader' hotfire replica transfer broker-a n0
await_healthy
run 'hotfire replica transfer'
await_output 'n1 .* leader' hotfire replica status

# Add and retire broker-b. It is also the lost broker, so its hosts start three times.
group=("$subnet".{21,22,23})
for index in 0 1 2; do replace "mq$((index + 4)).example" "${group[index]}"; done
start_group() {
  for host in "${group[@]}"; do install_node "$host"; done
  await_output broker-not-joined hotfire cluster check
  await_output 'broker-b .* leader' hotfire cluster
}
kill_group() { for host in "${group[@]}"; do kill_node "$host"; done; }

hotfire topic create Orders --queues 2
hotfire group create billing
hotfire produce -t Orders order
hotfire consume -t Orders -g billing --from first --max 1
run 'hotfire cluster add-group'
start_group
run 'hotfire broker join'
hotfire produce -t Orders --queue broker-b:0 --delay 1h reminder
replace 'decommission broker-b' 'decommission broker-b --route-wait 1s'
run 'hotfire broker decommission broker-b --yes'
await_output 'Orders +broker-a:' hotfire delayed list
kill_group

start_group
hotfire topic create Audit --queues 1 --retention 30d
# The new store rejects a join and sends if the retired store has uploaded a backup.
or_new_history() { "$@" || { hotfire tier new-history broker-b --yes; false; }; }
retry 120 or_new_history hotfire broker join broker-b --yes
retry 120 or_new_history hotfire produce -t Audit --queue broker-b:0 entry
run 'hotfire topic update Audit'
await_output --drop-history hotfire broker decommission broker-b --dry-run
replace --drop-history '--drop-history --yes' # A terminal would prompt.
run 'hotfire broker decommission broker-b --drop-history'
expect 'broker-b is decommissioned'
kill_group

start_group
kill_group
await_output 'hotfire broker forget broker-b' hotfire cluster check
replace 'broker forget' 'broker forget --yes' # A terminal would prompt.
run 'hotfire broker forget'
await_healthy
jq 'del(.groups["broker-b"])' prod/operator/cluster.json >edited.json
cp edited.json prod/operator/cluster.json
rm -r "${group[@]/#/prod/}"
hotfire cluster generate prod

# Each command waits for its node, so the node starts in a subshell.
for index in 0 1 2; do replace "mq$((index + 1)).example" "${hosts[index]}"; done
for number in 4 5; do replace "mq$number.example" "$subnet.3$number"; done
install_node "$subnet.34" &
run 'hotfire cluster add-host'
kill_node "${hosts[1]}"
await_output 'n[023] .* leader' hotfire replica status
install_node "$subnet.35" &
run 'hotfire cluster replace-host'

# The members of a manual setup use the same commands, so n3 leaves and returns.
await_output 'removed n3' hotfire replica remove broker-a n3
await_output ' leader ' hotfire replica status
replace 10.0.0.4 "$subnet.34"
run 'hotfire replica add'
await_output 'n3 .* voter' hotfire replica status
run 'hotfire replica remove'
