//! The health check, which is the sum of a cheap part and a costly part.
//!
//! The console caches the parts separately, so every finding must come from
//! [`Admin::check_status`] or from [`Admin::compare`].

use std::time::Duration;

use futures_util::future::join4;
use runtime::Boxed;

use super::report::Report;
use super::survey::Survey;
use crate::error::ClientError;
use crate::operators::admin::Admin;

impl Admin {
    /// Surveys the cluster, and returns the result of [`Admin::check`].
    ///
    /// # Errors
    /// Returns an error if no name server responds, or if no broker is known.
    pub async fn check_cluster(&self) -> Result<Report, ClientError> {
        let survey = self.survey().await?;
        if survey.known.brokers.is_empty() {
            return Err(ClientError::no_master(""));
        }
        Ok(self.check(&survey).await)
    }

    /// Returns the findings of [`Admin::compare`] and [`Admin::check_status`].
    pub async fn check(&self, survey: &Survey) -> Report {
        let mut report = self.compare(survey).await;
        let status = self.check_status(survey, None).await;
        report.findings.extend(status.findings);
        report.findings.sort();
        report.missed.extend(status.missed);
        report.gateways = status.gateways;
        report
    }

    /// Returns the problems of availability, masters, gateways, clients and consumer groups. Reads no
    /// definitions.
    ///
    /// A query that takes longer than `wait` sets [`Report::has_timed_out`], and the report keeps the
    /// other findings.
    pub async fn check_status(&self, survey: &Survey, wait: Option<Duration>) -> Report {
        self.check_status_boxed(survey, wait).await
    }

    /// Returns a boxed future, so that the callers' crates do not compile it again.
    fn check_status_boxed<'a>(
        &'a self,
        survey: &'a Survey,
        wait: Option<Duration>,
    ) -> Boxed<'a, Report> {
        Box::pin(async move {
            let masters = self.within(wait, Box::pin(self.several_masters(survey)));
            let groups = self.within(wait, Box::pin(self.group_findings(survey)));
            let gateways = self.within(wait, Box::pin(self.gateways(&survey.known)));
            let rejections = self.within(wait, Box::pin(self.namesrv_rejections(survey)));
            let (masters, groups, gateways, rejections) =
                join4(masters, groups, gateways, rejections).await;
            let has_timed_out =
                masters.is_none() || groups.is_none() || gateways.is_none() || rejections.is_none();
            let gateways = gateways.unwrap_or_default();
            let (mut findings, missed) = groups.unwrap_or_default();
            findings.extend(masters.unwrap_or_default());
            findings.extend(rejections.unwrap_or_default());
            findings.extend(survey.findings());
            findings.extend(gateways.findings(survey));
            findings.sort();
            Report { findings, missed, gateways: gateways.list, has_timed_out, ..Report::default() }
        })
    }

    /// Returns the result of `query`, or `None` if the query takes longer than `wait`.
    async fn within<T>(&self, wait: Option<Duration>, query: Boxed<'_, T>) -> Option<T> {
        match wait {
            Some(wait) => self.0.0.clock.timeout(wait, query).await.ok(),
            None => Some(query.await),
        }
    }
}
