# shellcheck shell=bash
# The servers of ci/interop/migration/run: a RocketMQ pair with its name server, and three hotfire nodes.
# RocketMQ 5.5.1 also has a separate proxy.

admin_key=key-of-the-administrator application_key=key-of-the-application proxy_key=key-of-the-proxy
port=$("$XTASK" free-ports 1) || exit 1
old_namesrv=127.0.0.1:$port proxy_port=$((port + 30))
# Each node uses the default ports of its own loopback address.
subnet=127.$((RANDOM % 254 + 1)).$((RANDOM % 256))
hosts=("$subnet".{1,2,3})
new_namesrv="$subnet.1:9876;$subnet.2:9876;$subnet.3:9876"
new_endpoints=${new_namesrv//:9876/:8081}
declare -A pid_of

# Level 2 is the applications' delay, levels 3 and 4 are their retries, and level 18 outlasts the decommission's route wait.
rocketmq_settings=(autoCreateTopicEnable=false autoCreateSubscriptionGroup=false brokerIP2=127.0.0.1
  "messageDelayLevel=1s 10s 2s 3s 1s 1s 1s 1s 1s 1s 1s 1s 1s 1s 1s 1s 1s 45s"
  transactionTimeOut=1000 transactionCheckInterval=3000 transactionCheckMax=1000
  mappedFileSizeCommitLog=8388608 maxHashSlotNum=1000 maxIndexNum=40000 diskMaxUsedSpaceRatio=95
  # On a busy machine, the default timeouts would fail sends.
  waitTimeMillsInSendQueue=20000 osPageCacheBusyTimeOutMills=20000 slaveTimeout=20000 syncFlushTimeout=20000)
topic_permissions='java_orders=PUB|SUB, java_shipments=PUB|SUB, go_orders=PUB|SUB, go_shipments=PUB|SUB'
group_permissions='java_billing=SUB, java_shipping=SUB, go_billing=SUB, go_shipping=SUB'
if [[ $version = 4.* ]]; then
  rocketmq_settings+=(aclEnable=true)
else
  # The brokers create this account as a super user.
  inner_account="{\"accessKey\":\"rocketmq-proxy\",\"secretKey\":\"$proxy_key\"}"
  # Since 5.3.3, RocketMQ has only ACL 2.0, which imports the account file at startup.
  rocketmq_settings+=(authenticationEnabled=true authorizationEnabled=true migrateAuthFromV1Enabled=true
    authenticationMetadataProvider=org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider
    authorizationMetadataProvider=org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider
    "innerClientAuthenticationCredentials=$inner_account"
    transactionOpBatchInterval=500 reviveQueueNum=1 mappedFileSizeTimerLog=8388608
    # Each flush and each progress report scans the whole timer wheel.
    timerFlushIntervalMs=600000 timerProgressLogIntervalMs=600000)
  # It authorises a Java producer's response to a transaction check as a send to this topic.
  topic_permissions+=', RMQ_SYS_TRANS_HALF_TOPIC=PUB'
  topic_permissions+=', grpc_orders=PUB|SUB, grpc_reminders=PUB|SUB, grpc_payments=PUB|SUB, grpc_shipments=PUB|SUB'
  group_permissions+=', grpc_billing=SUB, grpc_shipping=SUB'
fi

# With authorisation, a broker of 5.3.3 responds to each of the proxy's pops with POLLING_TIMEOUT.
has_proxy() { [[ $version = 5.* && $version != 5.3.3 ]]; }

# start_rocketmq_server NAME namesrv|broker|proxy PORT [KEY=VALUE...]: starts a server in the background.
start_rocketmq_server() {
  mkdir -p "$SCRATCH/$1/conf"
  # All loopback connections come from one address, so a white list for the slave would exempt every client.
  cat >"$SCRATCH/$1/conf/plain_acl.yml" <<END
accounts:
- accessKey: rocketmq-admin
  secretKey: $admin_key
  admin: true
- accessKey: shop-app
  secretKey: $application_key
  admin: false
  defaultTopicPerm: DENY
  defaultGroupPerm: DENY
  topicPerms: [$topic_permissions]
  groupPerms: [$group_permissions]
END
  # Each thread that stores a POP checkpoint reserves 4 MiB of direct memory, whose default limit is the heap's size.
  ONLY=$2 VERSION=$version HEAP=256m JVM="-XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:MaxDirectMemorySize=2g" \
    "$ci/interop/rocketmq" "$SCRATCH/$1" "$port" "$3" "${rocketmq_settings[@]}" "${@:4}" >"$SCRATCH/$1.log" 2>&1 &
  pid_of[$1]=$!
}

# on_rocketmq ARGUMENTS...: runs `hotfire` as RocketMQ's administrator.
on_rocketmq() { HOTFIRE_ACCESS_KEY=rocketmq-admin HOTFIRE_SECRET_KEY=$admin_key hotfire "$@" -n "$old_namesrv"; }

# A SYNC_MASTER returns SLAVE_NOT_AVAILABLE until its slave has connected.
is_replicating() { on_rocketmq produce --topic probe --json hello | grep SEND_OK; }

# Starts a proxy with the default cache times. It reads the users and their permissions from the brokers.
start_proxy() {
  local settings='"authenticationEnabled": true, "authorizationEnabled": true, "enableAclRpcHookForClusterMode": true,
    "authenticationMetadataProvider": "org.apache.rocketmq.proxy.auth.ProxyAuthenticationMetadataProvider",
    "authorizationMetadataProvider": "org.apache.rocketmq.proxy.auth.ProxyAuthorizationMetadataProvider",
    "innerClientAuthenticationCredentials": '"\"${inner_account//\"/\\\"}\""
  await "the proxy's group" on_rocketmq group create CID_DefaultHeartBeatSyncerTopic
  PROXY_PORT=$proxy_port PROXY_SETTINGS=$settings start_rocketmq_server proxy proxy "$proxy_port"
  "$XTASK" await-port "$proxy_port" "${pid_of[proxy]}" || exit 1
}

create_grpc_topics() {
  local topic
  for topic in orders:normal reminders:delay payments:transaction shipments:fifo; do
    await "the topic grpc_$topic" on_rocketmq topic create "grpc_${topic%:*}" --queues 2 --type "${topic#*:}"
  done
  await "the group grpc_billing" on_rocketmq group create grpc_billing --max-retries 2 --retry-policy 2s
  await "the group grpc_shipping" on_rocketmq group create grpc_shipping --ordered
}

start_rocketmq_cluster() {
  local client name
  start_rocketmq_server namesrv namesrv 0
  "$XTASK" await-port "$port" "${pid_of[namesrv]}" || exit 1
  start_rocketmq_server master broker $((port + 10)) brokerRole=SYNC_MASTER
  start_rocketmq_server slave broker $((port + 20)) brokerRole=SLAVE brokerId=1
  "$XTASK" await-port $((port + 10)) "${pid_of[master]}" && "$XTASK" await-port $((port + 20)) "${pid_of[slave]}" || exit 1
  await "RocketMQ to create a topic" on_rocketmq topic create probe --queues 1
  for client in java go; do
    for name in "$client"_{orders,shipments}; do await "the topic $name" on_rocketmq topic create "$name" --queues 2; done
    for name in "$client"_{billing,shipping}; do await "the group $name" on_rocketmq group create "$name"; done
  done
  await "RocketMQ's slave to replicate" is_replicating
  ! hotfire produce -n "$old_namesrv" --topic probe hello >"$SCRATCH/probe.log" 2>&1 || fail "RocketMQ does not enforce its ACL"
  if has_proxy; then create_grpc_topics; start_proxy; fi
}

kill_rocketmq_brokers() {
  local name
  for name in slave master; do kill -KILL "$(cat "$SCRATCH/$name/broker.pid")"; wait "${pid_of[$name]}"; done
}

kill_proxy() { kill -KILL "$(cat "$SCRATCH/proxy/broker.pid")"; wait "${pid_of[proxy]}"; }

kill_rocketmq_namesrv() { stop "${pid_of[namesrv]}"; }

# start_node HOST: starts the node. The two settings tolerate a nearly full disk.
start_node() {
  hotfire node "$SCRATCH/$1" diskSpaceWarningLevelRatio=0.99 cleanFileForciblyEnable=false >>"$SCRATCH/$1.log" 2>&1 &
  pid_of[$1]=$!
}

has_leader() { hotfire cluster --json | grep '"broker":"broker-b"' | grep '"role":"leader"'; }

# Copies each directory to its host, and waits until the replica group has registered with RocketMQ's name server.
start_nodes() {
  local host
  for host in "${hosts[@]}"; do cp -a "prod/$host" "$SCRATCH/$host" && start_node "$host"; done
  await "the nodes to elect a leader" has_leader
}

kill_nodes() {
  local host
  for host in "${hosts[@]}"; do kill -KILL "${pid_of[$host]}"; wait "${pid_of[$host]}" 2>/dev/null; done
}

# edit_description STATEMENT: changes cluster.json with a Python statement, in place of the operator's editor.
edit_description() {
  python3 - prod/operator/cluster.json <<END || fail "could not edit cluster.json"
import json, pathlib, sys
path = pathlib.Path(sys.argv[1])
description = json.loads(path.read_text())
$1
path.write_text(json.dumps(description))
END
}

# Performs the copies and restarts that `cluster generate` has printed, one host at a time.
install_changes() {
  local host instruction file
  for host in "${hosts[@]}"; do
    instruction=$(grep "^Copy prod/$host/" "$output") || fail "the output has no instruction for $host"
    for file in $(grep -o "prod/$host/[^ ,]*" <<<"$instruction"); do
      # A running node reloads its TLS settings, so it must not see a partial file.
      cp "$file" "$SCRATCH/partial" && mv "$SCRATCH/partial" "$SCRATCH/${file#prod/}" || exit 1
    done
    if [[ $instruction = *restart* ]]; then
      announce "Restart $host"
      stop "${pid_of[$host]}" || fail "$host did not shut down gracefully"
      start_node "$host"
      await "$host to rejoin" hotfire cluster check
    fi
  done
}

# rejects_plaintext HOST: succeeds if the host's name server responds with TLS, but not without.
rejects_plaintext() {
  local -x HOTFIRE_ACCESS_KEY=rocketmq-admin HOTFIRE_SECRET_KEY=$admin_key
  hotfire topic list -n "$1:9876" --tls-config prod/operator/ca.pem && ! hotfire topic list -n "$1:9876"
}
