# shellcheck shell=bash source=ci/guides/clients.sh
# No reference cluster.
. "$ci/guides/clients.sh"
use_python_sdk
start_standalone broker brokerName=mq
await_broker
export NAMESRV_ADDR=$namesrv

run 'hotfire topic create Tasks'
run 'hotfire produce -t Tasks'
# A longer lease cannot expire on a slow machine. A race in the SDK can make its startup fail.
block python | sed "s/127.0.0.1:8081/$grpc/; s/invisible_duration=30/invisible_duration=3600/" >receive.py
retry 120 timeout 60 "$python" receive.py
replace mq@ "$(hostname)@"
await 'hotfire lag'
expect '^workers +Tasks +1 +1 +0$'
run_inline 'hotfire group update workers'

run 'hotfire group reset'
verify '^auditors +Tasks +3 ' hotfire lag --group auditors

run 'hotfire topic create Jobs'
run 'hotfire produce -t Jobs'
verify '^urgent$' hotfire consume -t Jobs --queue 3 --until-end
