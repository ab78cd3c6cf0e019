//! The page that lists pending transactions and lets an operator commit or roll them back.

use hotfire_client::TransactionState;
use maud::html;

use crate::layout::{search, troubles};
use crate::response::{Page, Reply, Trouble};
use crate::show;
use crate::visit::Visit;

/// The maximum number of pending transactions listed, oldest first.
const SHOWN_MAX: u32 = 200;

pub(super) async fn list(visit: &Visit) -> Result<Reply, Trouble> {
    let group = visit.fields.get("q");
    let asked = visit.cluster.everywhere(|client, master| {
        let group = group.map(str::to_owned);
        async move { client.undecided_at(&master.address, group.as_deref(), None, SHOWN_MAX).await }
    });
    let (mut lists, mut unknown) = (Vec::new(), Vec::new());
    for (master, said) in asked.await {
        match said {
            Ok(list) => lists.push((master.name, list)),
            Err(cause) => {
                unknown
                    .push(format!("{}: {cause}; what is undecided there is unknown", master.name));
            }
        }
    }
    let all =
        lists.iter().flat_map(|(name, list)| list.transactions.iter().map(move |it| (name, it)));
    let mut undecided: Vec<_> = all.collect();
    undecided.sort_by_key(|(_, transaction)| transaction.stored_ms);
    undecided.truncate(SHOWN_MAX as usize);
    let total: u64 = lists.iter().map(|(_, list)| list.total).sum();
    let body = html! {
        (troubles(&unknown))
        (search("/transactions", group.unwrap_or_default(), "Producer group, its whole name", html! {}))
        @if !lists.is_empty() {
            p { "Undecided: " strong { (show::things(total, "transaction")) } ". Brokers ask their producers about them." }
            @if !undecided.is_empty() { div .scroll { table {
                thead { tr { th { "Since" } th { "Topic" } th { "Producer group" } th .number { "Asked" }
                    th { "Keys" } th { "Id" } @if visit.read_only.is_none() { th {} } } }
                tbody { @for (broker, it) in &undecided { tr {
                    td { (show::time(it.stored_ms)) }
                    td { (it.topic) }
                    td { (it.producer_group) }
                    td .number { (it.checks) }
                    td { (show::short(it.keys.as_deref())) }
                    td { code { (it.msg_id) } }
                    @if visit.read_only.is_none() { td { details .decide {
                        summary { "Decide" }
                        (visit.form("/transactions/decide", html! {
                            input type="hidden" name="broker" value=(broker);
                            input type="hidden" name="id" value=(it.msg_id);
                            button name="state" value="commit" { "Commit" } " "
                            button .danger name="state" value="rollback" { "Roll back" }
                        }))
                    } } }
                } } }
            } } }
        }
    };
    Ok(Page::new("Transactions", body).into())
}

/// Commits or rolls back a pending transaction on behalf of its producer.
pub(super) async fn decide(visit: &Visit) -> Result<Reply, Trouble> {
    let (broker, id) =
        (visit.fields.need("broker", "the broker")?, visit.fields.need("id", "the id")?);
    let (state, done) = match visit.fields.need("state", "the decision")? {
        "commit" => (TransactionState::Commit, "Committed"),
        "rollback" => (TransactionState::RollBack, "Rolled back"),
        other => return Err(Trouble::request(format!("{other:?} is no decision"))),
    };
    let client = &visit.cluster.client;
    let failed = |cause: String| {
        Trouble::cluster(format!("it is perhaps not decided: {cause}"))
            .remedy("see in the list whether it still waits")
    };
    let found = visit.cluster.ask(client.undecided(None, Some(id), 1)).await.map_err(failed)?;
    let found = found.into_iter().find(|(name, _)| name == broker);
    let transaction = found.and_then(|(_, list)| list.transactions.into_iter().next());
    let transaction = transaction.ok_or_else(|| {
        Trouble::missing(format!("no undecided transaction of {broker} has the id {id}")).remedy(
            "it was decided meanwhile, or set aside after the last question to its producers",
        )
    })?;
    let decided = visit.cluster.ask(client.decide(broker, &transaction, state)).await;
    let what = match decided.map_err(failed)? {
        true => format!("{done}."),
        false => "Its producer decided it meanwhile.".to_owned(),
    };
    Ok(visit.done(what, "/transactions".to_owned()))
}
