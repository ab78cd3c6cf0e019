//! The list of the actions that take several steps. All other kinds of action are single faults,
//! which `inject.rs` applies.

use futures_util::future::LocalBoxFuture;
use workloads::scenario::NemesisKind;

use crate::seed::budget::Cost;
use crate::seed::operator::{Operator, Step};
use crate::seed::{convergence, devices, drain, migration, mistakes, set_aside, sites, staging};

/// An action that runs concurrently with the other actions and faults.
pub(super) struct Action {
    pub(super) kind: NemesisKind,
    /// The share of the fault budget that is reserved while the action runs.
    pub(super) cost: Cost,
    /// The action waits until this function returns true.
    pub(super) precondition: fn(&Operator<'_>) -> bool,
    /// The id and the sentence of the invariant that an error of `run` violates.
    pub(super) claim: (&'static str, &'static str),
    pub(super) run: for<'a, 'run> fn(&'a Operator<'run>) -> LocalBoxFuture<'a, Step>,
}

pub(super) const ACTIONS: &[Action] = &[
    Action {
        kind: NemesisKind::FailingDevice,
        cost: Cost::Free,
        precondition: |operator| operator.brokers().contains(&operator.node),
        claim: ("RUN", "The runner can inject every device failure."),
        run: |operator| Box::pin(devices::run(operator)),
    },
    Action {
        kind: NemesisKind::StartCopy,
        cost: Cost::Free,
        precondition: staging::source::is_whole,
        claim: staging::copy::CLAIM,
        run: |operator| Box::pin(staging::copy::run(operator)),
    },
    Action {
        kind: NemesisKind::RestoreBackup,
        cost: Cost::Free,
        precondition: staging::source::is_configured,
        claim: staging::restore::CLAIM,
        run: |operator| Box::pin(staging::restore::drill(operator)),
    },
    Action {
        kind: NemesisKind::JoinMisconfigured,
        // A replica with a wrong file of its own could agree with the new broker.
        cost: Cost::AllTokens,
        precondition: staging::source::is_configured,
        claim: staging::join::CLAIM,
        run: |operator| Box::pin(staging::join::run(operator)),
    },
    Action {
        kind: NemesisKind::JoinRocketmq,
        cost: Cost::Free,
        precondition: staging::source::has_valid_files,
        claim: staging::join::CLAIM,
        run: |operator| Box::pin(staging::rocketmq::run(operator)),
    },
    Action {
        kind: NemesisKind::DrainRocketmq,
        cost: Cost::Free,
        precondition: |_| true,
        claim: drain::action::CLAIM,
        run: |operator| Box::pin(drain::action::run(&operator.control, &operator.rng)),
    },
    Action {
        kind: NemesisKind::InspectStore,
        cost: Cost::Free,
        precondition: staging::source::has_valid_files,
        claim: staging::tools::CLAIM,
        run: |operator| Box::pin(staging::tools::run(operator)),
    },
    Action {
        kind: NemesisKind::Migrate,
        cost: Cost::Free,
        precondition: staging::source::has_valid_files,
        claim: migration::CLAIM,
        run: |operator| Box::pin(migration::run(operator)),
    },
    Action {
        kind: NemesisKind::SwitchSite,
        cost: Cost::AllTokens,
        precondition: sites::can_move,
        claim: sites::switch::CLAIM,
        run: |operator| Box::pin(sites::switch::run(operator)),
    },
    Action {
        kind: NemesisKind::LoseSite,
        cost: Cost::AllTokens,
        precondition: sites::can_move,
        claim: convergence::CLAIM,
        run: |operator| Box::pin(sites::takeover::run(operator)),
    },
    Action {
        kind: NemesisKind::LoseStandby,
        cost: Cost::AllTokens,
        precondition: |operator| sites::has_standby(operator) && convergence::can_begin(operator),
        claim: convergence::CLAIM,
        run: |operator| Box::pin(sites::outage::run(operator)),
    },
    Action {
        kind: NemesisKind::Converge,
        cost: Cost::Free,
        precondition: convergence::can_begin,
        claim: convergence::CLAIM,
        run: |operator| Box::pin(convergence::run(operator)),
    },
    Action {
        kind: NemesisKind::WrongSettings,
        cost: Cost::AllTokens,
        precondition: mistakes::steps::is_running,
        claim: set_aside::CLAIM,
        run: |operator| Box::pin(mistakes::settings::run(operator)),
    },
    Action {
        kind: NemesisKind::WrongStore,
        cost: Cost::AllTokens,
        precondition: mistakes::stores::is_possible,
        claim: set_aside::CLAIM,
        run: |operator| Box::pin(mistakes::stores::run(operator)),
    },
    Action {
        kind: NemesisKind::MissingSegments,
        cost: Cost::AllTokens,
        precondition: mistakes::segments::is_possible,
        claim: set_aside::CLAIM,
        run: |operator| Box::pin(mistakes::segments::run(operator)),
    },
    Action {
        kind: NemesisKind::ReplacedMaster,
        cost: Cost::AllTokens,
        precondition: mistakes::replaced_master::is_possible,
        claim: set_aside::CLAIM,
        run: |operator| Box::pin(mistakes::replaced_master::run(operator)),
    },
    Action {
        kind: NemesisKind::MisusedCommands,
        cost: Cost::Free,
        precondition: mistakes::commands::is_possible,
        claim: set_aside::CLAIM,
        run: |operator| Box::pin(mistakes::commands::run(operator)),
    },
    Action {
        kind: NemesisKind::ShortenedRetention,
        cost: Cost::Free,
        precondition: mistakes::job::is_possible,
        claim: set_aside::CLAIM,
        run: |operator| Box::pin(mistakes::job::run(operator)),
    },
];
