//! The two teams of the reference cluster, their accounts, and the `apply` file that defines them.

pub(crate) const SHOP: Team = Team { name: "shop" };
pub(crate) const TRAVEL: Team = Team { name: "travel" };
pub(crate) const TEAMS: [Team; 2] = [SHOP, TRAVEL];

/// The file for `hotfire apply`.
pub(super) const DEFINITION: &str = include_str!("teams.yaml");

/// A team, which owns the topics and groups that start with its name.
#[derive(Clone, Copy)]
pub(crate) struct Team {
    pub(crate) name: &'static str,
}

impl Team {
    pub(crate) fn plain_topic(self) -> String {
        format!("{}_events", self.name)
    }

    pub(crate) fn ordered_topic(self) -> String {
        format!("{}_orders", self.name)
    }

    pub(crate) fn concurrent_group(self) -> String {
        format!("{}_workers", self.name)
    }

    pub(crate) fn ordered_group(self) -> String {
        format!("{}_sequencer", self.name)
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Account {
    Operator,
    Lead(Team),
    Application(Team),
}

impl Account {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        [Self::Operator].into_iter().chain(Self::of_teams())
    }

    pub(crate) fn of_teams() -> impl Iterator<Item = Self> {
        TEAMS.into_iter().flat_map(|team| [Self::Lead(team), Self::Application(team)])
    }

    /// Returns the access key, which is also the name of the account's context.
    pub(crate) fn name(self) -> String {
        match self {
            Self::Operator => "operator".to_owned(),
            Self::Lead(team) => format!("{}-lead", team.name),
            Self::Application(team) => format!("{}-app", team.name),
        }
    }
}
