//! The quota tokens of one pull or pop, which it holds only while it reads.

use remoting::Connection;
use runtime::Monotonic;

use crate::base::{Permit, Refusal};
use crate::services::quotas::shares::Reservation;
use crate::services::quotas::throttle::{Tenant, Throttle, WaitingRead};

/// The reservation of one request. Dropping it returns the tokens.
pub(crate) struct ReadTokens<'a> {
    throttle: &'a Throttle,
    tenant: Tenant<'a>,
    reservation: Reservation,
}

impl<'a> ReadTokens<'a> {
    pub(crate) fn new(throttle: &'a Throttle, tenant: Tenant<'a>) -> Self {
        Self { throttle, tenant, reservation: Reservation::default() }
    }

    /// Waits until the request may read.
    ///
    /// # Errors
    /// Returns FLOW_CONTROL if the deadline passes, the role ends or a leadership transfer begins first.
    pub(crate) async fn admit(&mut self, read: WaitingRead<'_>) -> Result<(), Refusal> {
        self.reservation = self.throttle.admit_read(self.tenant, read).await?;
        Ok(())
    }

    /// Returns the tokens, before the request waits for messages.
    pub(crate) fn release(&mut self) {
        self.reservation = Reservation::default();
    }

    /// Reserves tokens after a wait for messages. Returns false if the quota has none.
    pub(crate) fn try_reserve(&mut self) -> bool {
        let Ok(reservation) = self.throttle.try_read(self.tenant, true) else { return false };
        self.reservation = reservation;
        true
    }

    /// Like [`ReadTokens::try_reserve`], but waits until `deadline`.
    pub(crate) async fn reserve(
        &mut self,
        connection: &Connection,
        permit: &Permit,
        deadline: Monotonic,
    ) -> bool {
        let read = WaitingRead {
            connection,
            permit,
            deadline,
            is_final: false,
            was_delayed: false,
            reserves: true,
        };
        self.try_reserve() || Box::pin(self.admit(read)).await.is_ok()
    }

    /// Replaces the reservation with the size of the response.
    pub(crate) fn charge(self, bytes: u64) {
        self.throttle.charge_read(self.tenant, self.reservation, bytes);
    }
}
