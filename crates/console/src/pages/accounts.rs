//! The account list, and the forms that create, edit, explain and delete an account.

use hotfire_client::plan::SECRET_LEN_MIN;
use hotfire_client::{AccessCause, Explanation};
use maud::{Markup, html};

use crate::context::Context;
use crate::fields::link;
use crate::format::NONE;
use crate::locale::Text;
use crate::operations::accounts::{AccountInfo, AccountList, Explanations};
use crate::view::components::{Tone, badge, empty, table, warnings};
use crate::view::forms::{
    checkbox, delete_form, field, hidden, loss_checkbox, page_form, textarea, value,
};
use crate::view::layout::Page;

fn acl_disabled() -> Markup {
    html! { div .card { (empty(t!(
        "Access control is disabled. Start the brokers with aclEnable=true to manage accounts.",
        "未启用访问控制。以 aclEnable=true 启动 Broker 后即可管理账号。"
    ), true)) } }
}

pub(crate) fn list(cx: &Context, accounts: &AccountList) -> Page {
    let title = t!("Accounts", "账号");
    if !accounts.acl_enabled {
        return Page::new(title, acl_disabled());
    }
    let rules = |rules: &[String]| {
        html! {
            @if rules.is_empty() { (NONE) } @for rule in rules { div { code .name { (rule) } } }
        }
    };
    let head = html! {
        th { (t!("Access key", "账号（AccessKey）")) } th { (t!("Type", "类型")) }
        th { (t!("Topic permissions", "主题权限")) } th { (t!("Group permissions", "消费者组权限")) }
        th { (t!("Policy rules", "策略规则")) } th {}
    };
    let body = html! {
        (warnings(&accounts.warnings))
        div .card { (table(head, html! { @for it in &accounts.items { tr {
            td .name { (it.name) }
            td .nowrap {
                @if it.admin {
                    (badge(Tone::Good, t!("Administrator", "管理员")))
                } @else { (badge(Tone::Neutral, t!("Regular", "普通账号"))) }
                @if it.disabled { " " (badge(Tone::Bad, t!("Disabled", "已停用"))) }
                @if !it.differs_on.is_empty() { " " (badge(Tone::Warning, t!(
                    "Differs between brokers",
                    "各 Broker 不一致"
                ))) }
            }
            td .rules data-label=(t!("Topics", "主题")) { (rules(&it.topics)) }
                td .rules data-label=(t!("Groups", "消费者组")) { (rules(&it.groups)) }
            td .rules data-label=(t!("Policy rules", "策略规则")) { (rules(&it.policies)) }
            td .controls { div .actions {
                a .button href=(link("/account/explain", &[("name", &it.name)])) { (t!("Explain", "权限分析")) }
                @if cx.can_change {
                a .button href=(link("/account/update", &[("name", &it.name)])) { (t!("Edit", "编辑")) }
                @if cx.account.as_ref() != Some(&it.name) {
                    a .button .destructive href=(link("/account/delete", &[("name", &it.name)])) {
                        (t!("Delete", "删除"))
                    }
                }
            } } }
        } } })) }
    };
    let actions = html! {
        @if cx.can_change { a .button .primary href="/account/create" { (t!("Create account", "创建账号")) } }
    };
    Page::new(title, body).with_actions(actions)
}

fn settings(cx: &Context, account: &AccountInfo) -> Markup {
    let is_new = account.name.is_empty();
    // A page never contains the submitted key, so a confirmation would otherwise drop it.
    let must_repeat = cx.is_post && cx.fields.get("secret").is_some();
    let secret_help = match is_new {
        true => t!(
            "At least {SECRET_LEN_MIN} characters. The console never displays it again.",
            "至少 {SECRET_LEN_MIN} 个字符。控制台不会再次显示它。"
        ),
        false if must_repeat => t!("Enter the new secret key again.", "请再次输入新密钥。"),
        false => t!("Leave empty to keep the current secret key.", "留空则保持当前密钥不变。"),
    };
    html! {
        (field(t!("Secret key", "密钥（SecretKey）"), html! {
            input type="password" name="secret" required[is_new || must_repeat] minlength=(SECRET_LEN_MIN) autocomplete="new-password";
        }, Some(secret_help)))
        div .row {
            (field(t!("Topic permissions", "主题权限"),
                textarea(cx, "topics", &account.topics.join("\n"), 5, "*=PUB|SUB"), None))
            (field(t!("Group permissions", "消费者组权限"),
                textarea(cx, "groups", &account.groups.join("\n"), 5, "*=SUB"), None))
        }
        p .note { (t!(
            "One NAME=PERMISSION per line. A name may end in *. The permissions are PUB, SUB, PUB|SUB and DENY.",
            "每行一条“名称=权限”。名称可以用 * 结尾。权限为 PUB、SUB、PUB|SUB 或 DENY。"
        )) }
        (field(t!("Policy rules", "策略规则"),
            textarea(cx, "policies", &account.policies.join("\n"), 5, "Topic:team_*=ALLOW PUB,SUB,CREATE"), None))
        p .note {
            (t!("One rule per line. Resources:", "每行一条规则。资源：")) " "
            code { "Topic:a*" } " · " code { "Group:b" } " · " code { "Cluster:*" } " · " code { "*" } br;
            (t!("Decisions:", "决策：")) " " code { "Allow" } " · " code { "Deny" } br;
            (t!("Actions:", "操作：")) " " code { "Pub,Sub,Create,Update,Delete,Get,List,All" }
        }
        (checkbox(cx, "admin", t!("Administrator", "管理员"), account.admin))
        (checkbox(cx, "disabled", t!("Disabled", "停用"), account.disabled))
    }
}

pub(crate) fn create(cx: &Context, accounts: &AccountList) -> Page {
    let inside = html! {
        (field(t!("Access key", "账号（AccessKey）"), html! {
            input name="name" value=(value(cx,
                "name", "")) required autofocus autocomplete="off";
        }, None))
        (settings(cx, &AccountInfo::default()))
    };
    let form =
        page_form(cx, inside, html! { button .primary { (t!("Create", "创建")) } }, "/accounts");
    Page::new(
        t!("Create account", "创建账号"),
        if accounts.acl_enabled { form } else { acl_disabled() },
    )
    .below(t!("Accounts", "账号"), "/accounts")
}

pub(crate) fn edit(cx: &Context, account: &AccountInfo) -> Page {
    let inside = html! {
        @if !account.differs_on.is_empty() { (warnings(&[t!(
            "This account is missing or different on {}. Enter the secret key and save to make all brokers consistent.",
            "该账号在 {} 上缺失或不一致。输入密钥并保存，可使所有 Broker 保持一致。",
            account.differs_on.join(", ")
        )])) }
        (hidden("name", &account.name))
        (settings(cx, account))
        (loss_checkbox(cx))
    };
    let form =
        page_form(cx, inside, html! { button .primary { (t!("Save", "保存")) } }, "/accounts");
    Page::new(&account.name, form).below(t!("Accounts", "账号"), "/accounts")
}

fn reason(result: &Explanation) -> Text {
    match result.cause {
        AccessCause::Rule => {
            t!("The most precise matching rule applies.", "以最精确的匹配规则为准。")
        }
        AccessCause::Administrator => t!("The account is an administrator.", "该账号是管理员。"),
        AccessCause::Disabled => t!("The account is disabled.", "该账号已停用。"),
        AccessCause::TrustedAddress => t!("The address is on a white list.", "该地址在白名单中。"),
        AccessCause::AuthorizationDisabled => t!("Authorization is disabled.", "未启用授权。"),
        AccessCause::SharedResource => t!(
            "The resource contains the data of other topics, so it needs a rule with its exact name.",
            "该资源包含其他主题的数据，需要名称完全一致的规则。"
        ),
        AccessCause::NotStrict => t!(
            "The account is not strict, so it may read names and statistics.",
            "该账号不是严格账号，可以读取名称和统计信息。"
        ),
        _ => t!("No rule matches.", "没有匹配的规则。"),
    }
}

pub(crate) fn explain(cx: &Context, all: &Explanations) -> Page {
    let head = html! {
        th { (t!("Action", "操作")) } th { (t!("Result", "结果")) } th { (t!("Reason", "原因")) }
        th { (t!("Rule", "规则")) } th { (t!("Brokers", "Broker 地址")) }
    };
    let body = html! {
        (warnings(&all.warnings))
        form .card .form method="get" action="/account/explain" {
            (hidden("name", &all.name))
            div .row {
                (field(t!("Resource", "资源"), html! {
                    input name="resource" value=(cx.fields.verbatim("resource")) required autofocus placeholder="Topic:orders";
                }, None))
                (field(t!("Client address (optional)", "客户端地址（可选）"), html! {
                    input name="from" value=(cx.fields.verbatim("from")) placeholder="10.0.0.1";
                }, None))
            }
            div .actions { button .primary { (t!("Explain", "权限分析")) } }
        }
        @if !all.items.is_empty() {
            div .card { (table(head, html! { @for it in &all.items { tr {
                td { code .nowrap { (it.result.action.name()) } }
                td .nowrap {
                    @if it.result.allowed {
                        (badge(Tone::Good, t!("Allowed", "允许")))
                    } @else { (badge(Tone::Bad, t!("Denied", "拒绝"))) }
                }
                td .sentence { (reason(&it.result)) }
                td { @if let Some(rule) = &it.result.rule { code .name { (rule) } } @else { (NONE) } }
                @let results = all.items.iter().filter(|other| other.result.action.name() == it.result.action.name()).count();
                td {
                    @if results == 1 && all.warnings.is_empty() { (t!("All", "全部")) }
                    @else { @for address in &it.brokers { div { code .nowrap { (address) } } } }
                }
            } } })) }
        }
    };
    Page::new(&all.name, body).below(t!("Accounts", "账号"), "/accounts")
}

pub(crate) fn delete(cx: &Context, account: &AccountInfo) -> Page {
    let name = &account.name;
    let consequences = html! { p { (t!(
        "This deletes account {name} from all registered brokers. Clients that use the account lose access immediately.",
        "将从所有已注册的 Broker 删除账号 {name}。使用该账号的客户端会立即失去访问权限。"
    )) } };
    Page::new(t!("Delete account", "删除账号"), delete_form(cx, name, consequences, "/accounts"))
        .below(t!("Accounts", "账号"), "/accounts")
}
