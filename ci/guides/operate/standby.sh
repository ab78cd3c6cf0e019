# shellcheck shell=bash
. "$ci/guides/nodes.sh"
ln -s "$(reference .setupDirectory)" prod
standby=("$subnet".{41,42,43})
for index in 0 1 2; do
  replace "mq$((index + 1)).example" "${hosts[index]}"
  replace "dr$((index + 1)).example" "${standby[index]}"
done

# The command waits for its nodes, so it runs in the background.
run 'hotfire cluster add-standby' &
adding=$!
for host in "${standby[@]}"; do
  retry 120 test -d "prod/$host"
  cp -a "prod/$host" .
  cp "$(reference '.nodes[0].directory')/s3.properties" "$host"
  start_node "$host" "$host"
done
wait "$adding"
await 'hotfire cluster check'
run 'hotfire cluster switch prod west'
output=$(hotfire cluster check)
[[ $output != *standby-lagging* ]] || fail "the switch returned before its standby was in sync: $output"
await_healthy

# Only west has the order.
hotfire topic create Orders --queues 1
for host in "${hosts[@]}"; do kill_node "$host"; done
retry 60 hotfire produce -t Orders order
for host in "${standby[@]}"; do kill_node "$host"; done
for index in 0 1 2; do start_node "${hosts[index]}" "$(reference ".nodes[$index].directory")"; done
await 'hotfire cluster switch prod main --accept-loss --dry-run'
run 'hotfire cluster switch prod main --accept-loss --yes'
for host in "${standby[@]}"; do start_node "$host" "$host"; done
terminal=1 await 'hotfire cluster check'

run 'for member in'
run 'hotfire broker config'
for host in "${standby[@]}"; do kill_node "$host"; done
jq 'del(.sites, .nodes["3", "4", "5"])' prod/operator/cluster.json >edited.json
cp edited.json prod/operator/cluster.json
rm -r "${standby[@]/#/prod/}"
hotfire cluster generate prod
has_no_standby() { ! mentions 'standby|namesrv-unreachable|^error' hotfire cluster check; }
retry 120 has_no_standby || fail "the check still reports the standby: $output"
