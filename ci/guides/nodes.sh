# shellcheck shell=bash
# Functions for the guides that start and stop hosts. A host's address is $subnet.NUMBER.

declare -A pids
if [ -n "${HOTFIRE_REFERENCE:-}" ]; then
  mapfile -t hosts < <(reference '.nodes[].host')
  subnet=${hosts[0]%.*}
  for index in "${!hosts[@]}"; do pids[${hosts[index]}]=$(reference ".nodes[$index].pid"); done
else
  subnet=127.$((RANDOM % 254 + 1)).$((RANDOM % 256))
fi

# start_node HOST DIRECTORY: runs a node in the background, in place of systemd.
start_node() {
  # shellcheck disable=SC2086
  hotfire node "$2" $HOTFIRE_TEST_SETTINGS >>"$SCRATCH/$1.log" 2>&1 &
  pids[$1]=$!
}

# kill_node HOST: ends a node with SIGKILL, and waits until it has exited.
kill_node() {
  disown "${pids[$1]}" 2>/dev/null || true
  kill -KILL "${pids[$1]}"
  retry 60 has_exited "${pids[$1]}"
}

# has_exited PID: succeeds once no thread runs. A node of the reference cluster remains a zombie.
has_exited() { ! grep -qsE '^State:\s+[^ZX[:space:]]' "/proc/$1"/task/*/status; }

# mentions PATTERN COMMAND...: succeeds if the command's output matches, whatever its exit code. Sets $output.
mentions() {
  output=$("${@:2}" 2>&1) || true
  grep -qE -- "$1" <<<"$output"
}

# await_output PATTERN COMMAND...: repeats a command until its output matches. Sets $output.
await_output() { retry 120 mentions "$@" || fail "the output of ${*:2} does not match $1: $output"; }

await_healthy() { await_output 'no problems found' hotfire cluster check; }

# leave_reference: makes the later commands ignore the contexts of the reference cluster.
leave_reference() { unset HOTFIRE_CONTEXT XDG_CONFIG_HOME; }

# start_namesrv: runs a name server without TLS, and exports its address as NAMESRV_ADDR.
start_namesrv() {
  NAMESRV_ADDR=127.0.0.1:$("$XTASK" free-ports 1)
  export NAMESRV_ADDR
  hotfire namesrv --listen "$NAMESRV_ADDR" --data "$SCRATCH/namesrv" metricsExporterType=DISABLE >"$SCRATCH/namesrv.log" 2>&1 &
  "$XTASK" await-port "${NAMESRV_ADDR#*:}" $!
}

# start_broker NAME PORT [KEY=VALUE...]: runs a replica of broker-a for $NAMESRV_ADDR. Sets $server.
start_broker() {
  # shellcheck disable=SC2086
  hotfire broker --data "$SCRATCH/$1" --listen "127.0.0.1:$2" $HOTFIRE_TEST_SETTINGS \
    brokerName=broker-a "grpcServerPort=$(($2 + 5))" "${@:3}" >>"$SCRATCH/$1.log" 2>&1 &
  server=$!
  "$XTASK" await-port "$2" "$server"
}
