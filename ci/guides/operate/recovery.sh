# shellcheck shell=bash
. "$ci/guides/nodes.sh"

# Back up a stopped node. The second signal ends its drain.
hotfire produce -t shop_events --queue 0 'before the backup'
await_output 'n2 .* (leader|follower .* 0 +0 +[0-9]+$)' hotfire replica status
kill "${pids[${hosts[2]}]}"
await_output 'stopping|draining|shutting' curl -s --noproxy '*' "http://${hosts[2]}:5557/readyz"
kill "${pids[${hosts[2]}]}"
retry 120 has_exited "${pids[${hosts[2]}]}"
cp -a "$(reference '.nodes[2].directory')/data" backup
for host in "${hosts[@]::2}"; do kill_node "$host"; done

replace /var/lib/hotfire/prod/data backup
run 'hotfire store check'
[[ $output != *foreign* ]] || fail "a node's own files are reported as foreign: $output"
# The rehearsal later reads the rebuilt queue.
echo corrupt | dd of=backup/consumequeue/shop_events/0/00000000000000000000 conv=notrunc status=none
replace ' DIR ' ' backup '
replace 'store repair' 'store repair --yes' # A terminal would prompt.
run 'hotfire store repair'
expect '^remove +consumequeue/shop_events/0'
run 'hotfire store dump'
expect rmq_sys_hotfire_state

for number in 1 2 3; do replace "test$number.example" "$subnet.2$number"; done
run 'hotfire cluster init'
run 'cp -a backup'
run '(cd rehearsal'
for host in "$subnet".2{1,2,3}; do start_node "$host" "rehearsal/$host"; done
export HOTFIRE_CONTEXT=rehearsal
await_output 'before the backup' hotfire consume -t shop_events --until-end
await_output lost-tail hotfire cluster check
run 'hotfire broker end-lost-tail'
await_healthy
for host in "$subnet".2{1,2,3}; do kill_node "$host"; done

# The master of a pair accepts 40 orders while its slave is down, and then fails.
leave_reference
start_namesrv
port=${NAMESRV_ADDR#*:}
start_master() { start_broker master $((port + 10)) mappedFileSizeCommitLog=65536 brokerRole=ASYNC_MASTER; }
start_slave() { start_broker slave $((port + 20)) mappedFileSizeCommitLog=65536 brokerRole=SLAVE brokerId=1; }
start_master
master=$server
await_output created hotfire topic create Orders --queues 1
hotfire produce -t Orders 'order 0'
start_slave
await_output '"lagBytes":0[,}]' hotfire replica status --json
stop "$server"
seq -f 'order %.0f' 40 | hotfire produce -t Orders
stop "$master"
start_slave
promoted=$server
await_output slave hotfire cluster
run 'hotfire replica promote'

start_master
terminal=1 await 'hotfire cluster check'
replace set-aside/2027-01-01T111450.288Z-558 "$(grep -o 'set-aside/[^`]*' <<<"$output")"
cd "$SCRATCH/master"
run 'hotfire store resend'
run 'hotfire store resend'
await_output '^order 40$' hotfire consume -t Orders --until-end
run 'rm -r set-aside'

seq -f '%01000.0f' 200 | hotfire produce -t Orders
stop "$promoted"
rm "$SCRATCH/slave/commitlog/00000000000000000000"
start_slave
await_output release-missing hotfire cluster check
run 'hotfire replica release-missing'
lacks_finding() { mentions '^broker-a: ' hotfire cluster check && [[ $output != *release-missing* ]]; }
retry 120 lacks_finding || fail "the segments were not released: $output"
