# shellcheck shell=bash
# No reference cluster.
start_standalone broker brokerName=mq
await_broker
export NAMESRV_ADDR=$namesrv

run 'hotfire topic create'
run 'hotfire produce'
run 'hotfire consume'
run 'hotfire consume'
run 'hotfire lag'
