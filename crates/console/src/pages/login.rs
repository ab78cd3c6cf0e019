//! The login page.

use maud::html;

use crate::context::Context;
use crate::error::Error;
use crate::view::forms::{field, hidden, value};
use crate::view::layout::{Page, failure_notice};

pub(crate) fn page(cx: &Context, failure: Option<&Error>) -> Page {
    let body = html! {
        @if let Some(error) = failure { (failure_notice(error)) }
        form .card .form method="post" action="/login" {
            p { (t!(
                "The brokers require authentication. The account's permissions determine what you can view and change.",
                "Broker 要求身份验证。账号的权限决定了你可以查看和修改的内容。"
            )) }
            (hidden("token", &cx.token))
            (hidden("then", cx.fields.verbatim("then")))
            (field(t!("Access key", "账号（AccessKey）"), html! {
                input name="account" value=(value(cx, "account", "")) required autofocus autocomplete="username";
            }, None))
            (field(t!("Secret key", "密钥（SecretKey）"), html! {
                input type="password" name="secret" required autocomplete="current-password";
            }, None))
            p #plaintext .note { (t!(
                "Plain HTTP sends the secret key unencrypted. For remote access, use HTTPS or an SSH tunnel.",
                "HTTP 会以明文发送密钥。远程访问请使用 HTTPS 或 SSH 隧道。"
            )) }
            button .primary { (t!("Log in", "登录")) }
        }
    };
    Page::new(t!("Log in", "登录"), body)
}
