//! The examples and environment variables at the end of each help page.

use clap::Command;

/// The environment variables of the commands that connect to a cluster.
pub(crate) const VARIABLES: [(&str, &str); 4] = [
    ("HOTFIRE_CONTEXT", "Context to use if -n and --context are omitted"),
    ("NAMESRV_ADDR", "Name servers to use if -n is omitted"),
    ("HOTFIRE_ACCESS_KEY", "Account name, for brokers with access control"),
    ("HOTFIRE_SECRET_KEY", "Secret key of that account"),
];

/// The commands that accept `-n` but do not sign requests with an account.
const WITHOUT_ACCOUNT: [&str; 4] = ["broker", "context add", "doctor", "gateway"];

/// Every example, as the subcommand, a description and a shell command. A command with subcommands
/// also shows the first example of each subcommand.
#[rustfmt::skip]
pub(crate) const EXAMPLES: &[(&str, &str, &str)] = &[
    ("", "Start a local cluster", "hotfire standalone"),
    ("", "Send a message", "hotfire produce Orders 'order 1'"),
    ("", "Print the newest messages", "hotfire consume Orders --last 10"),
    ("", "List the topics of another cluster", "hotfire -n 10.0.0.1:9876 topic list"),
    ("standalone", "Start a name server, a broker and the console", "hotfire standalone"),
    ("standalone", "Start a replica group of three brokers", "hotfire standalone --cluster 3 --data ./cluster"),
    ("namesrv", "Start a name server on the default port", "hotfire namesrv --data ./namesrv"),
    ("broker", "Start a broker from RocketMQ's configuration file", "hotfire broker -c broker.conf -n '10.0.0.1:9876;10.0.0.2:9876'"),
    ("broker join", "Preview the changes to a new broker", "hotfire broker join broker-c --dry-run"),
    ("broker decommission", "Retire a broker, and wait up to an hour for its consumers", "hotfire broker decommission broker-b --timeout 1h"),
    ("broker config", "Make a running broker read-only", "hotfire broker config --broker broker-a brokerPermission=4"),
    ("gateway", "Serve a cluster with one broker name on port 9880", "hotfire gateway -n '10.0.0.1:9876;10.0.0.2:9876'"),
    ("gateway", "Serve two broker names behind a load balancer", "hotfire gateway --listen 0.0.0.0:9880 --advertise mq.example:9880 --brokers broker-a,broker-b"),
    ("broker config", "Show the changed settings of all brokers", "hotfire broker config"),
    ("console", "Serve the console at http://127.0.0.1:8082/", "hotfire console -n 10.0.0.1:9876"),
    ("produce", "Send a message with a key and a property, and print its ID", "hotfire produce -t Orders --key o-1 -p region=eu --print-id 'order 1'"),
    ("produce", "Send each KEY,BODY line of a file, in order per key", "hotfire produce -t Orders --key-separator , --ordered-by key < orders.txt"),
    ("produce", "Send the messages that `consume --json` has saved", "hotfire produce -t Archive --input json --ordered-by key < orders.jsonl"),
    ("produce", "Deliver a message after 90 minutes", "hotfire produce -t Reminders --delay 1h30m 'pay order 1'"),
    ("consume", "Print the 10 newest messages, then follow the topic", "hotfire consume Orders --last 10 --follow"),
    ("consume", "Print all stored messages that match a condition", "hotfire consume -t Orders --sql 'amount > 100' --until-end --properties"),
    ("consume", "Print the message at offset 42 of queue 0", "hotfire consume -t Orders --queue 0 --offset 42 --max 1 --json"),
    ("consume", "Consume as a group and commit offsets", "hotfire consume -t Orders --group billing --from first"),
    ("message query", "Show what happened to an order, in any topic", "hotfire message query o-1"),
    ("message query", "Find the messages of the last day by key", "hotfire message query -t Orders --key o-1 --from 1d"),
    ("message query", "Find a message by its ID", "hotfire message query -t Orders --id 7F00000100002A9F0000000000000000"),
    ("message redeliver", "Make a group process a message again", "hotfire message redeliver --group billing 7F00000100002A9F0000000000000000"),
    ("topic list", "List the topics", "hotfire topic list"),
    ("topic show", "Show the offsets of each queue", "hotfire topic show Orders"),
    ("topic create", "Create a topic with 4 queues per broker", "hotfire topic create Orders --queues 4"),
    ("topic update", "Make a topic read-only", "hotfire topic update Orders --permission r"),
    ("topic copy", "Move a group's backlog to a topic with more queues", "hotfire topic copy Orders OrdersWide --group billing"),
    ("topic copy", "Keep copying a topic to another cluster", "hotfire --context old topic copy Orders Orders --group mover --to-context new --follow"),
    ("topic purge", "Delete all messages after confirmation", "hotfire topic purge Orders"),
    ("topic delete", "Delete a topic without a prompt", "hotfire topic delete Orders --yes"),
    ("quota list", "List the quotas", "hotfire quota list"),
    ("quota set", "Limit a topic to 1,000 messages per second on each broker name", "hotfire quota set --topic Orders --send-messages 1000"),
    ("quota set", "Set the default limits of each account", "hotfire quota set --account '*' --send-bytes 10MiB --read-bytes 50MiB"),
    ("quota delete", "Delete the quota of a group", "hotfire quota delete --group billing"),
    ("group list", "List the consumer groups", "hotfire group list"),
    ("group show", "Show a group's settings and lag per queue", "hotfire group show billing"),
    ("group create", "Create a group that retries three times", "hotfire group create billing --max-retries 3 --retry-policy 10s,1m,10m"),
    ("group create", "Create a group that consumes a topic in POP mode", "hotfire group create workers --pop Orders"),
    ("group update", "Retry with exponential backoff", "hotfire group update billing --retry-policy exponential:1s,10m"),
    ("group update", "Pause all consumers of a group", "hotfire group update billing --enabled=false"),
    ("group reset", "Preview a replay of the last 90 minutes", "hotfire group reset billing -t Orders --to 1h30m --dry-run"),
    ("group reset", "Skip the whole backlog", "hotfire group reset billing -t Orders --to now"),
    ("group reset", "Resume one queue at an offset", "hotfire group reset billing -t Orders --queue broker-a:0 --offset 42"),
    ("group delete", "Delete a group after confirmation", "hotfire group delete billing"),
    ("apply", "Create and update the listed resources", "hotfire apply mq.yaml"),
    ("apply", "Detect drift, including unlisted resources", "hotfire apply mq.yaml --check --prune"),
    ("apply", "Apply a directory in a pipeline that may replace keys and rules", "hotfire apply mq/ --confirm keys,rules"),
    ("export", "Write a file for apply", "hotfire export --format yaml > mq.yaml"),
    ("export", "Write a team's own file", "hotfire export --prefix team_ > team.yaml"),
    ("export", "Save all definitions", "hotfire export > definitions.json"),
    ("export", "Copy the definitions to another cluster", "hotfire export -n old:9876 | hotfire apply -n new:9876 -"),
    ("import", "Preview the changes", "hotfire import definitions.json --dry-run"),
    ("import", "Import the topics of a RocketMQ broker", "hotfire import store/config/topics.json --broker broker-a"),
    ("lag", "Show the lag of one group", "hotfire lag billing"),
    ("cluster", "List the brokers of a cluster", "hotfire cluster -n 10.0.0.1:9876"),
    ("cluster init", "Prepare a secured cluster of three hosts", "hotfire cluster init mq1.example mq2.example mq3.example --out prod"),
    ("cluster add-host", "Add a replica", "hotfire cluster add-host prod mq4.example"),
    ("cluster replace-host", "Replace a lost machine", "hotfire cluster replace-host prod mq2.example mq4.example"),
    ("cluster renew", "Renew all certificates", "hotfire cluster renew prod"),
    ("cluster generate", "Preview an edit of prod/operator/cluster.json", "hotfire cluster generate prod --dry-run"),
    ("cluster add-group", "Prepare a second replica group", "hotfire cluster add-group prod mq4.example mq5.example mq6.example"),
    ("cluster add-standby", "Add a second site", "hotfire cluster add-standby prod --site west dr1.example dr2.example dr3.example"),
    ("cluster switch", "Move to the other site without a loss", "hotfire cluster switch prod west"),
    ("cluster switch", "Show what a takeover would lose", "hotfire cluster switch prod west --accept-loss --dry-run"),
    ("cluster add-gateway", "Prepare a gateway", "hotfire cluster add-gateway prod 10.0.0.9"),
    ("cluster add-alias", "Certify a shared DNS name", "hotfire cluster add-alias prod mq.example"),
    ("cluster rotate-ca", "Begin to replace the CA", "hotfire cluster rotate-ca prod prepare"),
    ("cluster rotate-secret", "Begin to replace the cluster secret", "hotfire cluster rotate-secret prod prepare"),
    ("node", "Run the name server, the broker and the console of this host", "hotfire node prod/mq1.example"),
    ("cluster forget-gateway", "Forget a gateway whose host is lost", "hotfire cluster forget-gateway 10.0.0.9:9880"),
    ("cluster check", "Check the cluster before restarting the next replica", "hotfire cluster check"),
    ("broker end-lost-tail", "Accept every consumer offset after moving a store", "hotfire broker end-lost-tail broker-a"),
    ("broker forget", "Stop reporting a retired broker as missing", "hotfire broker forget broker-c"),
    ("top", "Refresh every 5 seconds", "hotfire top --every 5s"),
    ("clients", "List the consumers of a group", "hotfire clients --group billing"),
    ("delayed list", "List the next messages of a topic", "hotfire delayed list -t Reminders --max 10"),
    ("delayed count", "Count the pending messages of all topics", "hotfire delayed count"),
    ("delayed cancel", "Cancel a message by its ID", "hotfire delayed cancel -t Reminders 7F00000100002A9F0000000000000000"),
    ("tx list", "List the pending transactions of a producer group", "hotfire tx list --group shop"),
    ("tx show", "Show a transaction by its ID", "hotfire tx show 7F00000100002A9F0000000000000000"),
    ("tx commit", "Deliver a pending message", "hotfire tx commit 7F00000100002A9F0000000000000000"),
    ("tx rollback", "Discard a pending message", "hotfire tx rollback 7F00000100002A9F0000000000000000"),
    ("tx resume", "Check an abandoned transaction again", "hotfire tx resume 7F00000100002A9F0000000000000000"),
    ("dlq list", "List the newest dead letters of a group", "hotfire dlq list billing"),
    ("dlq list", "Count the dead letters of all groups", "hotfire dlq list"),
    ("dlq retry", "Redeliver all dead letters to the group, and then delete them", "hotfire dlq retry billing --all --delete"),
    ("dlq resend", "Republish a dead letter to all groups", "hotfire dlq resend --group billing 7F00000100002A9F0000000000000000"),
    ("dlq delete", "Delete a dead letter and all older dead letters of its queue", "hotfire dlq delete --group billing 7F00000100002A9F0000000000000000 --include-older"),
    ("account list", "List all accounts", "hotfire account list"),
    ("account create", "Create an account for an application", "hotfire account create shop-app --topic Orders=Pub,Sub --group billing=Sub"),
    ("account create", "Create an administrator with a given secret key", "hotfire account create operator --admin --secret-file operator.key"),
    ("account create", "Create a read-only operator", "hotfire account create auditor --allow '*=Get,List'"),
    ("account update", "Let a team manage its topics, except one", "hotfire account update team-lead --allow 'Topic:team_*=All' --deny Topic:team_ledger=Delete"),
    ("account update", "Grant one permission and remove another", "hotfire account update shop-app --topic Refunds=PUB --revoke-group billing"),
    ("account update", "Replace a leaked secret key", "hotfire account update shop-app --rotate-secret"),
    ("account delete", "Delete an account after confirmation", "hotfire account delete shop-app"),
    ("account explain", "Show what an account may do with a topic", "hotfire account explain shop-app Topic:Orders --from 10.0.0.7"),
    ("account explain", "Test an ACL file before installing it", "hotfire account explain shop-app Topic:Orders Pub --file plain_acl.yml"),
    ("acl test", "Test whether an account may send to a topic", "hotfire acl test shop-app Orders PUB --file plain_acl.yml"),
    ("replica status", "Show the leader and the lag of each follower", "hotfire replica status broker-a"),
    ("replica transfer", "Make n1 the leader", "hotfire replica transfer broker-a n1"),
    ("replica add", "Add a fourth replica", "hotfire replica add broker-a n3-10.0.0.4:40911"),
    ("replica add", "Replace n1 with a new machine", "hotfire replica add broker-a n1-10.0.0.5:40911"),
    ("replica remove", "Remove n1", "hotfire replica remove broker-a n1"),
    ("replica accept-loss", "Continue after two of three disks are lost", "hotfire replica accept-loss broker-a"),
    ("replica release-missing", "Continue without segments that were deleted by hand", "hotfire replica release-missing broker-a"),
    ("replica promote", "Replace a master that is down", "hotfire replica promote broker-a"),
    ("tier check", "Test the bucket before starting a broker", "hotfire tier check -c broker.conf"),
    ("tier status", "Show how much of each log is backed up", "hotfire tier status"),
    ("tier status", "Find missing objects", "hotfire tier status broker-a --verify"),
    ("tier new-history", "Continue without restoring the backup", "hotfire tier new-history broker-a"),
    ("tier delete-history", "Delete the objects of a drill", "hotfire tier delete-history broker-a 5d1c0a7e93b2f648"),
    ("bench produce", "Send 1 KiB messages for 30 seconds", "hotfire bench produce --size 1024 --duration 30s"),
    ("bench consume", "Read the messages that `bench produce` sent", "hotfire bench consume"),
    ("bench pop", "Receive and acknowledge the messages that `bench produce` sent", "hotfire bench pop"),
    ("bench latency", "Measure latency at 10,000 messages per second", "hotfire bench latency --rate 10000"),
    ("bench delay", "Delay 10,000 messages by 5 seconds", "hotfire bench delay --count 10000 --delay 5s"),
    ("bench grpc", "Send 1 KiB messages for 10 seconds", "hotfire bench grpc"),
    ("bench grpc", "Receive and acknowledge those messages", "hotfire bench grpc --group bench"),
    ("bench floor", "Serve `hotfire bench produce -n 127.0.0.1:19876`", "hotfire bench floor"),
    ("bench transactions", "Commit 10,000 transactions", "hotfire bench transactions --count 10000"),
    ("store check", "Check the store of a stopped broker", "hotfire store check ./hotfire-data"),
    ("store dump", "Print the first 10 messages of a queue", "hotfire store dump ./hotfire-data -t Orders --queue 0 --max 10"),
    ("store repair", "Rebuild inconsistent files after confirmation", "hotfire store repair ./hotfire-data"),
    ("store restore", "Rehearse a restore beside the running cluster", "hotfire store restore -c broker.conf --data ./drill"),
    ("store restore", "Replace a lost broker", "hotfire store restore -c broker.conf --take-over"),
    ("store resend", "Recover the messages that a replica has set aside", "hotfire store resend set-aside/2026-03-01T101500.250Z-4096"),
    ("store import", "Convert a DLedger store", "hotfire store import ~/store ./hotfire-data"),
    ("store prepare-rollback", "Prepare a return to RocketMQ 4", "hotfire store prepare-rollback ./hotfire-data --to 4"),
    ("chaos", "Run the tests with 20 seeds", "hotfire chaos --runs 20 -- mvn test"),
    ("chaos", "Repeat the faults of a failed run, and list them", "hotfire chaos --seed 7 --faults duplicate --report faults.jsonl -- pytest"),
    ("drill kill-leader", "Measure five failovers", "hotfire drill kill-leader --rounds 5"),
    ("drill lose-site", "Measure a takeover by a standby site", "hotfire drill lose-site"),
    ("doctor", "Check this machine against a broker's configuration", "hotfire doctor -c broker.conf"),
    ("config", "List all keys with their defaults", "hotfire config"),
    ("config check", "Validate a broker's configuration", "hotfire config check broker.conf"),
    ("context add", "Save a cluster that requires TLS and an account", "hotfire context add prod -n ns:9876 --tls-config ca.pem --access-key operator --secret-file key"),
    ("context use", "Send later commands to that cluster", "hotfire context use prod"),
    ("context list", "List the contexts", "hotfire context list"),
    ("context delete", "Delete a context with its secret key", "hotfire context delete prod"),
    ("version", "Print the version and the commit", "hotfire version"),
    ("completion", "Install completions for fish", "hotfire completion fish > ~/.config/fish/completions/hotfire.fish"),
    ("man", "Install man pages for the current user", "hotfire man ~/.local/share/man/man1"),
];

/// Appends the examples and environment variables to the help of `root` and its subcommands.
pub(crate) fn attach(root: Command) -> Command {
    attach_at(root, "")
}

/// Returns true if the command has the `-n` option.
pub(crate) fn has_namesrv_option(command: &Command) -> bool {
    command.get_arguments().any(|arg| arg.get_id() == "namesrv" && arg.get_short() == Some('n'))
}

/// Returns true if the command at `path` connects to a cluster as a client.
pub(crate) fn is_client(command: &Command, path: &str) -> bool {
    has_namesrv_option(command) && !WITHOUT_ACCOUNT.contains(&path)
}

/// Returns true if the command defines `--json` instead of only inheriting the option.
pub(crate) fn has_json_output(command: &Command) -> bool {
    command.get_arguments().any(|arg| arg.get_id() == "json" && !arg.is_global_set())
}

/// Returns the examples of the subcommand at `path`, as alternating comment and command lines.
pub(crate) fn own(path: &str) -> Vec<String> {
    let examples = EXAMPLES.iter().filter(|(owner, ..)| *owner == path);
    examples.flat_map(|(_, what, line)| [format!("# {what}"), (*line).to_owned()]).collect()
}

fn attach_at(command: Command, path: &str) -> Command {
    let child_path = |child: &Command| format!("{path} {}", child.get_name()).trim().to_owned();
    let mut lines = own(path);
    if !path.is_empty() {
        for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
            lines.extend(own(&child_path(child)).into_iter().take(2));
        }
    }
    let mut sections = Vec::new();
    if !lines.is_empty() {
        sections.push(format!("Examples:\n  {}", lines.join("\n  ")));
    }
    if is_client(&command, path) {
        let lines = VARIABLES.map(|(name, meaning)| format!("{name:20}{meaning}"));
        sections.push(format!("Environment:\n  {}", lines.join("\n  ")));
    }
    let command = command.mut_subcommands(|child| {
        let path = child_path(&child);
        attach_at(child, &path)
    });
    if sections.is_empty() { command } else { command.after_help(sections.join("\n\n")) }
}
