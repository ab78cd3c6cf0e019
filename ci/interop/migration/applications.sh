# shellcheck shell=bash
# The applications of ci/interop/migration/run, and the checks of their histories. `java` and `go` use the remoting
# protocol, and `grpc` uses the Java gRPC SDK. Their sources are the two files Migration.java, and migration.go.
#
# An application consumes its own topics. Twice per second, it sends a numbered message of each kind that the mode in
# its control file selects: `all`, `unordered`, `none` or `exit`. It never retries a send. Its history has these lines:
#
#   mode MODE                          the application has read a new mode
#   acknowledged KIND NUMBER [BROKER]
#   failed KIND NUMBER CAUSE
#   received KIND NUMBER [BROKER]      the consumer has processed the message
#
# A remoting client knows a message's broker when it sends the message, and a gRPC client only when it receives it.
# The consumer fails a RETRIED message once, and a DEAD message always. A CHECKED transaction commits only at a check.
# The key of an ORDERED message is its number modulo 5.

clients=(java go) running=() generation=0
control=$SCRATCH/mode
if [[ $version = 4.* ]]; then java_version=4.9.8; else java_version=5.3.3; fi
java_build=$("$ci/interop/build" "java-$java_version")/target/$java_version || exit 1
# The Java client allows a lock request only one second, and by default then closes the connection that its sends share.
busy_machine_options=(-Dcom.rocketmq.remoting.client.{connect.timeout=20000,closeSocketIfTimeout=false})
go_build=$("$ci/interop/build" go) || exit 1
if has_proxy; then
  clients+=(grpc)
  grpc_build=$("$ci/interop/build" grpc-java)/target || exit 1
fi
all_clients=("${clients[@]}")
# The addresses at which the applications start.
client_namesrv=$old_namesrv client_endpoints=127.0.0.1:$proxy_port

history_of() { echo "$SCRATCH/$1-history.log"; }
write_mode() { echo "$1" >"$control.partial" && mv "$control.partial" "$control"; }
is_in_mode() { [ "$(grep '^mode ' "$(history_of "$1")" | tail -1)" = "mode $2" ]; }

# set_mode MODE: returns when no application can send in an earlier mode.
set_mode() {
  local client
  write_mode "$1"
  for client in "${clients[@]}"; do await "the $client application to enter the mode $1" is_in_mode "$client" "$1"; done
}

# launch_applications [REMOTING_JAVA_OPTION]: starts the applications, which do not send yet.
launch_applications() {
  local client command first_number=$((++generation * 100000))
  local jvm=(java -Xmx128m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 "-Duser.home=$SCRATCH" -Drocketmq.log.level=WARN)
  write_mode none
  for client in "${clients[@]}"; do
    case $client in
      go) command=("$go_build/interop-go" "$client_namesrv" migration) ;;
      java) command=("${jvm[@]}" "$@" "${busy_machine_options[@]}" -Drocketmq.client.logLevel=WARN
        -cp "$java_build/interop-1.jar:$java_build/lib/*" Migration "$client_namesrv") ;;
      grpc) command=("${jvm[@]}" -cp "$grpc_build/interop-grpc-1.jar:$grpc_build/lib/*" Migration "$client_endpoints") ;;
    esac
    HOME=$SCRATCH ACCESS_KEY=shop-app SECRET_KEY=$application_key "${command[@]}" "$first_number" "$control" \
      >>"$(history_of "$client")" 2>>"$SCRATCH/$client.log" &
    running+=($!)
  done
  set_mode none
}

start_applications() { launch_applications "$@"; set_mode all; }

stop_applications() {
  local pid
  write_mode exit
  for pid in "${running[@]}"; do wait "$pid" || fail "an application did not shut down gracefully"; done
  running=()
  check_applications
}

# Fails if an application has exited, a send has failed, a rolled-back message has arrived, or a key's messages first
# arrived out of order. Any message may arrive again.
check_applications() {
  local pid client violations
  for pid in "${running[@]}"; do kill -0 "$pid" 2>/dev/null || fail "an application has exited"; done
  for client in "${clients[@]}"; do
    [ -f "$(history_of "$client")" ] || continue
    violations=$(awk '
      $1 == "failed" || ($1 == "received" && $2 == "ROLLED_BACK") { print }
      $1 == "received" && $2 == "ORDERED" && !seen[$3]++ {
        if ($3 < newest[$3 % 5]) print $0, "after", newest[$3 % 5]; else newest[$3 % 5] = $3
      }' "$(history_of "$client")") || exit 1
    [ -z "$violations" ] || fail "the $client application reports: $(head -5 <<<"$violations")"
  done
}

# acknowledged CLIENT [KIND]: prints "KIND NUMBER" for each acknowledged send.
acknowledged() { sed -n "s/^acknowledged \(${2:-}.*\)/\1/p" "$(history_of "$1")" | cut -d' ' -f1,2; }

# stored CLIENT [KIND]: prints "KIND NUMBER BROKER" for each message whose broker is known.
stored() {
  # A follower's write name has the form BROKER#NUMBER.
  awk -v kind="${2:-}" '
    $1 != "failed" && NF == 4 && (kind == "" || $2 == kind) && !seen[$2 $3]++ { sub(/#.*/, "", $4); print $2, $3, $4 }
  ' "$(history_of "$1")"
}

# stored_after NUMBER CLIENT [KIND]: prints only the messages of later rounds.
stored_after() { stored "${@:2}" | awk -v number="$1" '$2 > number'; }

# has_sent_to BROKER KIND: succeeds if the broker has stored such a message of every application.
has_sent_to() {
  local client
  for client in "${clients[@]}"; do stored "$client" "$2" | grep " $1$" || return; done
}

has_five_rounds_after() { [ "$(stored_after "$1" "$2" ORDERED | wc -l)" -gt 5 ] && stored_after "$1" "$2" PLAIN | grep .; }

# expect_sends_to BROKER [KIND]: fails unless the next sends all go to the broker, for five rounds.
expect_sends_to() {
  local client others
  local -A round
  for client in "${clients[@]}"; do round[$client]=$(acknowledged "$client" | cut -d' ' -f2 | sort -n | tail -1); done
  for client in "${clients[@]}"; do
    await "sends of the $client application" has_five_rounds_after "${round[$client]:-0}" "$client"
    others=$(stored_after "${round[$client]:-0}" "$client" "${2:-}" | grep -v " $1$")
    [ -z "$others" ] || fail "the $client application must send only to $1, but sent: $(head -5 <<<"$others")"
  done
}

has_offsets() {
  local client
  for client in "${clients[@]}"; do
    on_rocketmq lag --all --json --group "${client}_billing" | grep "\"topic\":\"${client}_orders\"" &&
      on_rocketmq lag --all --json --group "${client}_shipping" | grep "\"topic\":\"${client}_shipments\"" || return
  done
}

# Sends a message with delay level 18 to each application's topic on RocketMQ, and adds it to the history.
send_with_longest_delay() {
  local client
  for client in "${clients[@]}"; do
    on_rocketmq produce --topic "${client}_orders" --queue broker-a:0 --delay-level 18 'DELAYED 0' \
      >"$SCRATCH/produce.log" 2>&1 || fail "could not send a delayed message"
    echo 'acknowledged DELAYED 0 broker-a' >>"$(history_of "$client")"
  done
}

# lacks_nothing EXPECTED ACTUAL: prints the lines of EXPECTED that ACTUAL lacks, and succeeds if there are none.
lacks_nothing() { [ -n "$1" ] && ! comm -23 <(sort -u <<<"$1") <(sort -u <<<"$2") | grep .; }

is_delivered() {
  lacks_nothing "$(acknowledged "$1" | grep -vE '^(DEAD|ROLLED_BACK) ')" \
    "$(sed -n 's/^received //p' "$(history_of "$1")" | cut -d' ' -f1,2)"
}

# Stops the sends, and waits until every acknowledged message has arrived.
await_delivery() {
  local client
  set_mode none
  for client in "${clients[@]}"; do await "the messages of the $client application" is_delivered "$client"; done
  check_applications
}

# Succeeds if the running brokers have every DEAD message as a dead letter.
has_dead_letters() {
  local client
  for client in "${clients[@]}"; do
    lacks_nothing "$(acknowledged "$client" DEAD)" \
      "$(hotfire dlq list --group "${client}_billing" --max 10000 --json | grep -o 'DEAD [0-9]*')" || return
  done
}

report_history() {
  local client
  for client in "${clients[@]}"; do
    awk -v client="$client" -v old="$(stored "$client" | grep -c broker-a)" -v new="$(stored "$client" | grep -c broker-b)" '
      $1 == "acknowledged" { sends++; dead += $2 == "DEAD" }
      $1 == "received" && seen[$2 $3]++ { repeated++ }
      END {
        printf "%-4s  %d sends, %d seen on RocketMQ, %d seen on hotfire, %d dead letters, %d repeated deliveries\n",
          client, sends, old, new, dead, repeated
      }' "$(history_of "$client")"
  done
}
