//! The route table, which connects each query and action to its page and to the JSON API.
//!
//! A query is served as a page at its path, and as JSON at the same path below `/api/v1`. An action
//! accepts a form at its path, and a JSON object below `/api/v1`.

use hyper::StatusCode;
use serde::Serialize;

use crate::context::Context;
use crate::error::{Error, Result};
use crate::fields::link;
use crate::operations::{
    Outcome, accounts, brokers, dead_letters, delayed, group_changes, groups, lifecycle, lookup,
    overview, producers, quotas, redeliver, reset, search, send, skip, topic_changes, topics,
    transactions,
};
use crate::pages;
use crate::response::{HttpResponse, download, html, json, redirect};
use crate::view::components::message_url;
use crate::view::layout::{self, Page};

/// The reference of the JSON API. Tests compare it with the routes and with actual responses.
pub(crate) const OPENAPI: &str = include_str!("assets/openapi.json");

/// Defines the dispatch functions. Each row lists the parameters that the JSON API accepts.
macro_rules! routes {
    (
        queries { $($query_path:literal $query_fields:literal => $query:path, $page:path;)* }
        forms { $($form_path:literal => $form_query:path, $form:path;)* }
        actions { $($action_path:literal $action_fields:literal => $action:path;)* }
    ) => {
        /// The path and the space-separated parameters of each query.
        const QUERIES: &[(&str, &str)] = &[$(($query_path, $query_fields)),*];
        /// The path and the space-separated parameters of each action.
        const ACTIONS: &[(&str, &str)] = &[$(($action_path, $action_fields)),*];

        /// Runs the query at `path`. `failure` is displayed above a page. Returns `None` if `path`
        /// is neither a query nor a form.
        async fn query(
            cx: &Context,
            path: &str,
            failure: Option<&Error>,
        ) -> Result<Option<HttpResponse>> {
            Ok(Some(match path {
                $($query_path => present(cx, &Box::pin($query(cx)).await?, $page, failure),)*
                $($form_path if !cx.is_api => {
                    present(cx, &Box::pin($form_query(cx)).await?, $form, failure)
                })*
                _ => return Ok(None),
            }))
        }

        /// Runs the action at the request's path, if there is such an action.
        async fn act(cx: &Context) -> Option<Result<Outcome>> {
            match cx.path.as_str() {
                $($action_path => Some(Box::pin($action(cx)).await),)*
                _ => None,
            }
        }
    };
}

routes! {
    queries {
        "/overview" "range" => overview::show, pages::overview::show;
        "/brokers" "" => brokers::list, pages::brokers::list;
        "/broker" "name id member" => brokers::show, pages::brokers::show;
        "/topics" "q kind sort page limit" => topics::list, pages::topics::list;
        "/topic" "name range" => topics::show, pages::topics::show;
        "/groups" "q all sort page limit" => groups::list, pages::groups::list;
        "/group" "name range" => groups::show, pages::groups::show;
        "/group/reset" "group topic to" => reset::preview, pages::reset::preview;
        "/group/skip" "group topic queue offset" => skip::preview, pages::skip::preview;
        "/producers" "q page limit" => producers::list, pages::producers::list;
        "/messages" "q topic queue from to order key tag property sql body limit cursor back bodies"
            => search::search, pages::messages::search;
        "/messages/tail" "topic queue key tag property sql body limit cursor bodies"
            => search::tail, pages::messages::tail;
        "/message" "topic id traceTopic" => lifecycle::show, pages::message::show;
        "/dead-letters" "group q page limit" => dead_letters::list, pages::dead_letters::list;
        "/delayed" "q" => delayed::list, pages::delayed::list;
        "/transactions" "q" => transactions::list, pages::transactions::list;
        "/quotas" "" => quotas::list, pages::quotas::list;
        "/accounts" "" => accounts::list, pages::accounts::list;
        "/account" "name" => accounts::show, pages::accounts::edit;
        "/account/explain" "name resource from" => accounts::explain, pages::accounts::explain;
    }
    forms {
        "/topic/create" => brokers::list, pages::topic_forms::create;
        "/topic/update" => topics::show, pages::topic_forms::update;
        "/topic/purge" => topics::show, pages::topic_forms::purge;
        "/topic/delete" => topics::show, pages::topic_forms::delete;
        "/topic/send" => send::prepare, pages::topic_forms::send;
        "/group/create" => brokers::list, pages::group_forms::create;
        "/group/update" => groups::show, pages::group_forms::update;
        "/group/delete" => groups::show, pages::group_forms::delete;
        "/quota/set" => quotas::list, pages::quotas::set;
        "/account/create" => accounts::list, pages::accounts::create;
        "/account/update" => accounts::show, pages::accounts::edit;
        "/account/delete" => accounts::show, pages::accounts::delete;
    }
    actions {
        "/broker/transfer" "name member" => brokers::transfer;
        "/topic/create" "name brokers queues writeQueues permission messageType retention"
            => topic_changes::create;
        "/topic/update" "name brokers queues writeQueues permission messageType retention force confirmRetention"
            => topic_changes::update;
        "/topic/purge" "name confirm" => topic_changes::purge;
        "/topic/delete" "name confirm" => topic_changes::delete;
        "/topic/send" "topic body tag keys properties delay" => send::send;
        "/group/create"
            "name maxRetries retryQueues retryPolicy popTopics consumeEnabled broadcastEnabled ordered onMismatch"
            => group_changes::create;
        "/group/update"
            "name maxRetries retryQueues retryPolicy popTopics consumeEnabled broadcastEnabled ordered onMismatch"
            => group_changes::update;
        "/group/delete" "name confirm" => group_changes::delete;
        "/group/reset" "group topic to" => reset::reset;
        "/group/skip" "group topic queue offset skipped" => skip::skip;
        "/dead-letters/retry" "group id" => dead_letters::retry;
        "/dead-letters/retry-all" "group" => dead_letters::retry_all;
        "/dead-letters/resend" "group id" => dead_letters::resend;
        "/dead-letters/delete" "group id" => dead_letters::delete;
        "/dead-letters/delete-selected" "group id" => dead_letters::delete_selected;
        "/message/redeliver" "group topic id" => redeliver::to_group;
        "/delayed/cancel" "handle" => delayed::cancel;
        "/transactions/decide" "broker id state" => transactions::resolve;
        "/transactions/resume" "id" => transactions::resume;
        "/quota/set" "kind name sendMessages sendBytes readBytes" => quotas::set;
        "/quota/delete" "kind name" => quotas::delete;
        "/account/create" "name secret admin disabled topics groups policies" => accounts::create;
        "/account/update" "name secret admin disabled topics groups policies" => accounts::update;
        "/account/delete" "name confirm" => accounts::delete;
    }
}

/// Serves a request that has passed the access checks.
pub(crate) async fn dispatch(cx: &Context) -> Result<HttpResponse> {
    let path = if cx.path == "/" { "/overview" } else { &cx.path };
    if cx.is_api {
        check_parameters(cx, path)?;
    }
    let response = match (cx.is_post, path, cx.fields.get("topic"), cx.fields.get("id")) {
        (true, ..) => submit(cx).await?,
        (false, "/messages", topic, Some(id)) => {
            let topic = topic.unwrap_or_default();
            Some(redirect(&cx.prefix, &link("/message", &[("topic", topic), ("id", id)])))
        }
        (false, "/messages", ..) if !cx.is_api && cx.fields.get("q").is_some() => {
            let result = Box::pin(search::search(cx)).await;
            if !result.as_ref().is_ok_and(|result| !result.items.is_empty())
                && let Some(page) = Box::pin(search::page_by_name(cx)).await
            {
                return Ok(redirect(&cx.prefix, &page));
            }
            let result = result?;
            Some(match result.only_match() {
                Some(message) => {
                    redirect(&cx.prefix, &message_url(&message.topic, &message.offset_id))
                }
                None => present(cx, &result, pages::messages::search, None),
            })
        }
        (false, "/message/body", ..) => {
            let (name, bytes) = lookup::download(cx).await?;
            Some(download(&name, bytes))
        }
        (false, ..) => query(cx, path, None).await?,
    };
    response.ok_or_else(|| {
        let is_known = QUERIES.iter().chain(ACTIONS).any(|(known, _)| *known == path);
        let message = match (is_known, cx.is_post) {
            (false, _) => {
                return Error::not_found(t!("page {path} not found", "页面 {path} 不存在"));
            }
            (true, true) => t!("this URL does not accept POST requests", "该地址不接受 POST 请求"),
            (true, false) => t!("this URL accepts only POST requests", "该地址只接受 POST 请求"),
        };
        Error::new(StatusCode::METHOD_NOT_ALLOWED, message)
    })
}

/// Rejects an unknown parameter, because ignoring a mistyped filter or setting would mislead.
fn check_parameters(cx: &Context, path: &str) -> Result<()> {
    let table = if cx.is_post { ACTIONS } else { QUERIES };
    let Some((_, known)) = table.iter().find(|(known, _)| *known == path) else { return Ok(()) };
    match cx.fields.names().find(|name| !known.split(' ').any(|known| known == *name)) {
        Some(name) => {
            Err(Error::bad_request(t!("unknown parameter {name:?}", "未知参数 {name:?}"))
                .hint(t!("Parameters: {known}", "可用参数：{known}")))
        }
        None => Ok(()),
    }
}

/// Runs an action. If a form fails, displays that form again with the error and the entered values.
async fn submit(cx: &Context) -> Result<Option<HttpResponse>> {
    Ok(match act(cx).await {
        None => None,
        Some(Ok(outcome)) if cx.is_api => Some(json(StatusCode::OK, &outcome)),
        Some(Ok(outcome)) => {
            Some(redirect(&cx.prefix, &cx.flash.attach(&outcome.next_page, outcome.message)))
        }
        Some(Err(error)) if cx.is_api => return Err(error),
        Some(Err(error)) => match query(cx, &cx.path, Some(&error)).await {
            Ok(Some(form)) => Some(form),
            _ => return Err(error),
        },
    })
}

/// Serializes the result of a query, or renders it as a page.
fn present<T: Serialize>(
    cx: &Context,
    result: &T,
    render: fn(&Context, &T) -> Page,
    failure: Option<&Error>,
) -> HttpResponse {
    if cx.is_api {
        return json(StatusCode::OK, result);
    }
    let page = cx.locale.scope(|| layout::frame(cx, &render(cx, result), failure));
    html(&cx.prefix, failure.map_or(StatusCode::OK, |error| error.status), page)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_route_and_parameter_is_documented() {
        let document: serde_json::Value = serde_json::from_str(OPENAPI).expect("valid JSON");
        for (method, table) in [("get", QUERIES), ("post", ACTIONS)] {
            for (path, parameters) in table {
                let operation = &document["paths"][path][method];
                assert!(operation.is_object(), "openapi.json lacks {method} {path}");
                let in_url = operation["parameters"].as_array().into_iter().flatten();
                let body = &operation["requestBody"]["content"]["application/json"]["schema"];
                let in_body = body["properties"].as_object().into_iter().flatten();
                let documented: BTreeSet<&str> = in_url
                    .filter_map(|it| it["name"].as_str())
                    .chain(in_body.map(|(name, _)| name.as_str()))
                    .collect();
                assert_eq!(documented, parameters.split_whitespace().collect(), "{method} {path}");
            }
        }
    }
}
