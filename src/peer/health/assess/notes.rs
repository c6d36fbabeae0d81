//! The notes that say what the summary may have missed.

use cluster_types::PeerId;
use cluster_types::text::counted;

use crate::health::facts::{Facts, Member};
use crate::health::problem::enumerate;
use crate::health::replicas::Replicas;

/// Says what the summary may have missed. `members` are the members that the cluster relies on.
pub(super) fn notes(facts: &Facts, members: &[&Member], replicas: &Replicas) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(advice) = &facts.never_synced {
        notes.push(format!("The pinset is unknown: {advice}."));
    } else if let Some(reason) = facts.not_ready {
        notes.push(format!("This peer is not ready: {reason}."));
    }

    if !facts.counts.covers_pinset {
        let note = "The pins are still being counted, while the index of the pinset is built.";
        notes.push(note.to_owned());
    }

    if facts.counts.n_unchecked > 0 {
        let unchecked = counted(facts.counts.n_unchecked, "pin was", "pins were");
        notes.push(format!(
            "{unchecked} not checked, because the pinset has too many different allocations."
        ));
    }

    let is_unknown = |peer: &PeerId| !facts.members.iter().any(|member| member.id == *peer);
    if !facts.has_waited_for_pings {
        if replicas.n_allocated.keys().any(is_unknown) {
            let note = "This peer has just started and has not heard from all allocated peers yet.";
            notes.push(note.to_owned());
        } else if !facts.isolated_from.is_empty() {
            notes.push("This peer has just started and has met no member yet.".to_owned());
        }
    } else if facts.is_blind_to_followers && replicas.n_allocated.keys().any(is_unknown) {
        notes.push("Only the trusted peers know which other followers are online.".to_owned());
    }

    if replicas.n_unconfirmed > 0 {
        let unconfirmed = counted(replicas.n_unconfirmed, "older pin has", "older pins have");
        notes.push(format!(
            "{unconfirmed} no confirmed replica, and the allocated peers are still looking for \
             the content."
        ));
    }

    if replicas.n_maybe_offline > 0 {
        let silent = facts
            .members
            .iter()
            .filter(|member| member.may_hide_content());
        let names: Vec<String> = silent.map(Member::label).collect();
        notes.push(format!(
            "{} no replica yet, and the content may be only on a peer that is offline: {}.",
            counted(replicas.n_maybe_offline, "pin has", "pins have"),
            enumerate(&names)
        ));
    }

    if replicas.n_untrusted > 0 {
        notes.push(format!(
            "{} replicas only on untrusted peers. Those count only with \
             cluster.repair.count_untrusted_replicas.",
            counted(replicas.n_untrusted, "pin has", "pins have")
        ));
    }

    notes.extend(report_notes(members));
    notes
}

/// Names the working members whose reports are missing or incomplete.
fn report_notes(members: &[&Member]) -> Vec<String> {
    let mut silent = Vec::new();
    let mut partial = Vec::new();
    for member in members.iter().filter(|member| member.works()) {
        let explained = |cause: &str| format!("{} ({})", member.label(), cause.replace('\n', " "));
        match &member.report {
            Err(cause) => silent.push(explained(&cause.message)),
            Ok(reported) if !reported.report.gap.is_empty() => {
                partial.push(explained(&reported.report.gap));
            }
            Ok(_) => {}
        }
    }

    let mut notes = Vec::new();
    if !silent.is_empty() {
        notes.push(format!(
            "The daemon, disk and failing pins of {} are unknown.",
            enumerate(&silent)
        ));
    }
    if !partial.is_empty() {
        notes.push(format!(
            "The replicas of {} are not confirmed, so more pins may lack replicas. Run \
             ipfs-cluster-ctl audit to check them.",
            enumerate(&partial)
        ));
    }
    notes
}
