# shellcheck shell=bash
. "$ci/guides/nodes.sh"
require java mvn
# One RocketMQ broker is both the hosted instance and the master.
HEAP=256m JVM=-XX:TieredStopAtLevel=1 start_rocketmq rocketmq mappedFileSizeCommitLog=1048576
rocketmq=$server
hotfire context add hosted -n "$namesrv"
hosted() { hotfire --context hosted "$@"; }
await_output created hosted topic create Orders --queues 1
hosted group create billing
await_output broker-a hosted topic show Orders
hosted produce -t Orders backlog
hotfire topic create Orders --queues 1

replace '--to-context prod' "--to-context $HOTFIRE_CONTEXT"
start 'hotfire --context hosted topic copy'
await_output backlog hotfire consume -t Orders --until-end
hosted produce -t Orders followed
await_output followed hotfire consume -t Orders --until-end
kill -INT "$server"
wait "$server"

leave_reference
printf '%s\n' flushDiskType=SYNC_FLUSH fileReservedTime=168 sendMessageThreadPoolNums=16 >broker.conf
run 'hotfire config check'

export NAMESRV_ADDR=$namesrv
start_broker slave "$("$XTASK" free-ports 1)" brokerRole=SLAVE brokerId=1 mappedFileSizeCommitLog=1048576
await_output '"lagBytes":0[,}]' hotfire replica status --json
await 'hotfire replica status'
stop "$server"
kill "$rocketmq"

start_standalone store
await_broker
hotfire produce -n "$namesrv" -t Orders order
stop "$server"
replace /data/store "$SCRATCH/store"
run 'hotfire store prepare-rollback'
