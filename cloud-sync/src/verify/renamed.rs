//! Handles records that may have gone to another topic at central.
//!
//! A new `site.name` or `central.topic` can change the name of a topic at central, and the log does
//! not keep the earlier one. The new topic then lacks the first records, as a topic does that was
//! created again. So they count as missing only if the forwarder's plan shows such a loss.

use super::{
    Run,
    findings::{PartitionReport, Problem},
    survey::Job,
};
use crate::forwarder::types::Plan;

impl Run<'_> {
    /// Whether the first records of the period may have been sent to a topic of another name.
    pub(super) async fn may_be_renamed(&self, job: &Job) -> bool {
        let name = &job.partition.topic;
        // `uplink resend --missing` is an order to complete the present topic.
        let is_for_resend = self.selection.partition.is_some();
        let had_earlier_records = job.central.start > 0;
        if is_for_resend || had_earlier_records || **name == *job.topic.name {
            return false;
        }
        let (cursor, tp) = (self.cursor.name().to_owned(), job.tp);
        let plan =
            (self.site).ask(move |state| Plan::from_bytes(&state.cursor_plan(&cursor, tp)?.bytes));
        let plan = plan.await.ok().flatten();
        !plan.is_some_and(|it| it.shows_loss(name, job.partition.topic_id.to_bytes()))
    }
}

/// Reports the missing records from before the beginning of central's topic as not compared.
pub(super) fn doubt_earlier_records(report: &mut PartitionReport) {
    if report.findings.doubt_leading_missing() == 0 {
        return;
    }
    let message = format!(
        "{} lacks the first messages of the period: cannot tell if they are lost, or went to \
         another topic before site.name or the uplink's topic was changed",
        report.central_topic
    );
    let fix = "look for them in the earlier topic, and verify the rest with a later --since";
    report.problem = Some(Problem::new(message, fix));
}
