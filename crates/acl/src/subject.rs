//! Evaluates the rules of one account. Plain rules are translated into entries of the same index as
//! policy rules.

use std::net::IpAddr;
use std::sync::Arc;

use crate::accounts::Account;
use crate::action::{Action, Actions, Kind, Target};
use crate::addresses::Addresses;
use crate::explanation::{Cause, Explanation};
use crate::index::{Entry, Index, Match, Origin, Precision};
use crate::policy::{Pattern, Policies};
use crate::rights::{Rights, Rule};

/// An account whose rules are indexed.
pub(crate) struct Subject {
    pub(crate) secret_key: Arc<str>,
    pub(crate) trusted: Addresses,
    pub(crate) is_admin: bool,
    pub(crate) is_disabled: bool,
    pub(crate) is_strict: bool,
    /// True for an administrator without plain rules. Those rules restrict an administrator's access
    /// to messages, as in RocketMQ 4.9.
    is_unrestricted: bool,
    pub(crate) index: Index,
}

/// The result of an evaluation.
#[derive(Clone, Copy)]
pub(crate) struct Verdict<'a> {
    pub(crate) allowed: bool,
    cause: Cause,
    pub(crate) matched: Option<Match<'a>>,
}

impl<'a> Verdict<'a> {
    pub(crate) fn new(allowed: bool, cause: Cause) -> Self {
        Self { allowed, cause, matched: None }
    }

    fn of(matched: Option<Match<'a>>) -> Self {
        let cause = if matched.is_some() { Cause::Rule } else { Cause::NoRule };
        Self { allowed: matched.is_some_and(|it| it.entry.allows), cause, matched }
    }

    /// Returns true if a rule with a name or a prefix allows the action.
    pub(crate) fn is_explicit_grant(self) -> bool {
        self.allowed && self.matched.is_some_and(|it| it.precision != Precision::Wildcard)
    }

    /// Returns true if a policy rule, or a plain DENY with a name or a prefix, denies the action.
    pub(crate) fn is_explicit_denial(self) -> bool {
        self.matched.is_some_and(|Match { entry, precision, .. }| match entry.origin {
            Origin::Policy => !entry.allows,
            Origin::Plain => !entry.allows && precision != Precision::Wildcard,
            Origin::Implied => false,
        })
    }

    /// Returns true if a rule with a name or a prefix denies the action.
    pub(crate) fn is_named_denial(self) -> bool {
        self.is_explicit_denial()
            && self.matched.is_some_and(|found| found.precision != Precision::Wildcard)
    }

    pub(crate) fn explain(self, action: Action) -> Explanation {
        let rule = self.matched.map(|it| it.entry.text.clone());
        Explanation { action, allowed: self.allowed, cause: self.cause, rule }
    }
}

impl Subject {
    pub(crate) fn new(account: Account, Policies { is_strict, rules }: Policies) -> Self {
        let is_unrestricted =
            account.is_admin && account.topics.is_empty() && account.groups.is_empty();
        let mut index = Index::default();
        for (kind, default, named) in [
            (Kind::Topic, account.topic_default, account.topics),
            (Kind::Group, account.group_default, account.groups),
        ] {
            let text = format!("default{}Perm: {}", kind.name(), text_of(default));
            for entry in entries(&Rule { rights: default, from: None }, &text) {
                if entry.allows {
                    index.insert(Pattern::new(kind, "*"), true, entry);
                }
            }
            for (name, rule) in named {
                let text = format!("{}:{name}={}", kind.name(), text_of(rule.rights));
                for entry in entries(&rule, &text) {
                    index.insert(Pattern::new(kind, &name), false, entry);
                }
            }
        }
        for rule in rules {
            let (text, origin) = (rule.to_string(), Origin::Policy);
            let (actions, allows, from) = (rule.actions, rule.allows, rule.from);
            let entry = Entry { actions, allows, from, origin, text };
            index.insert(rule.pattern, rule.is_default, entry);
        }
        Self {
            secret_key: account.secret_key.into(),
            trusted: account.trusted,
            is_admin: account.is_admin,
            is_disabled: account.is_disabled,
            is_strict,
            is_unrestricted,
            index,
        }
    }

    /// Returns the rule that applies to `target`. A group's policy rules also cover its dead letter
    /// topic, except for sends. Plain rules do not, because they keep their meaning in RocketMQ 4.9.
    fn find(&self, target: &Target, actions: Actions, peer: Option<IpAddr>) -> Option<Match<'_>> {
        let own = self.index.find(target, actions, peer);
        let group = target.dead_letter_group().filter(|_| !actions.intersects(Action::Pub));
        let Some(group) = group else { return own };
        let inherited = self.index.find(&group, actions, peer);
        let inherited = inherited.filter(|found| found.entry.origin == Origin::Policy);
        // The topic's own rule wins a tie, because it comes first.
        let both = own.into_iter().chain(inherited);
        both.min_by_key(|found| (found.is_default, found.precision == Precision::Wildcard))
    }

    /// Evaluates a request that sends or reads messages, or changes a group's progress.
    pub(crate) fn access(
        &self,
        target: &Target,
        actions: Actions,
        peer: Option<IpAddr>,
    ) -> Verdict<'_> {
        if self.is_unrestricted {
            return Verdict::new(true, Cause::Administrator);
        }
        match actions != Action::Pub.into() && target.is_shared() {
            true => self.access_shared(target, actions, peer),
            false => Verdict::of(self.find(target, actions, peer)),
        }
    }

    /// Evaluates access to a resource that contains the data of other topics. It requires an
    /// administrator, a rule with the exact name, or the same permission on every topic.
    pub(crate) fn access_shared(
        &self,
        target: &Target,
        actions: Actions,
        peer: Option<IpAddr>,
    ) -> Verdict<'_> {
        if self.is_unrestricted {
            return Verdict::new(true, Cause::Administrator);
        }
        let verdict = Verdict::of(self.index.find(target, actions, peer));
        let is_named = verdict.matched.is_some_and(|it| it.precision == Precision::Literal);
        let covers_every_topic = || {
            target.kind == Kind::Topic
                && Verdict::of(self.index.find(&Target::topic(""), actions, peer)).allowed
                && !self.index.denies_some(Kind::Topic, actions, peer)
        };
        match !verdict.allowed || self.is_admin || is_named || covers_every_topic() {
            true => verdict,
            false => Verdict { allowed: false, cause: Cause::SharedResource, ..verdict },
        }
    }

    /// Evaluates an administrative request.
    pub(crate) fn manage(
        &self,
        target: &Target,
        action: Action,
        peer: Option<IpAddr>,
    ) -> Verdict<'_> {
        if self.is_admin {
            return Verdict::new(true, Cause::Administrator);
        }
        let verdict = self.access(target, action.into(), peer);
        // A name server serves all clusters, so a denial on any cluster applies to it.
        let is_denied_somewhere = *target == Target::cluster("")
            && self.index.denies_some(Kind::Cluster, action.into(), peer);
        if verdict.allowed && is_denied_somewhere { Verdict::of(None) } else { verdict }
    }

    /// Evaluates a request for names, settings or statistics. It needs `action`, or one of the
    /// actions in `users`, whose clients depend on the response.
    pub(crate) fn inspect(
        &self,
        target: &Target,
        (action, users): (Action, Actions),
        peer: Option<IpAddr>,
    ) -> Verdict<'_> {
        if self.is_admin {
            return Verdict::new(true, Cause::Administrator);
        }
        let evaluate = |action: Action| Verdict::of(self.find(target, action.into(), peer));
        let verdict = evaluate(action);
        if verdict.matched.is_none() && !self.is_strict {
            return Verdict::new(true, Cause::NotStrict);
        }
        let mut all = [verdict].into_iter().chain(users.iter().map(evaluate));
        all.find(|it| it.allowed).unwrap_or(verdict)
    }

    /// Returns true if the account may send or consume anything.
    pub(crate) fn is_client(&self) -> bool {
        self.is_admin || self.index.allowed.intersects(Actions::from(Action::Pub) | Action::Sub)
    }
}

/// Translates a plain rule, which denies the actions that it does not allow.
fn entries(Rule { rights, from }: &Rule, text: &str) -> [Entry; 2] {
    [(Action::Pub, rights.publish), (Action::Sub, rights.subscribe)].map(|(action, allows)| {
        let is_implied = !allows && *rights != Rights::default();
        let origin = if is_implied { Origin::Implied } else { Origin::Plain };
        Entry { actions: action.into(), allows, from: from.clone(), origin, text: text.to_owned() }
    })
}

fn text_of(rights: Rights) -> &'static str {
    match (rights.publish, rights.subscribe) {
        (true, true) => "PUB|SUB",
        (true, false) => "PUB",
        (false, true) => "SUB",
        (false, false) => "DENY",
    }
}
