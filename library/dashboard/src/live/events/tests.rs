use std::sync::Arc;
use std::time::SystemTime;

use littleraft::internal::{FatalCause, sample_events};
use littleraft::membership::ReplicaId;
use littleraft::raw::LogId;
use littleraft::status::{Campaign, Repair};
use littleraft_core::{
    IgnoreReason, Member, Membership, Replacement, Role, StepDown, TransferReason, VoteRejection,
};

use super::*;

const OTHER: ReplicaId = ReplicaId(0xabcd_ef01_2345_6789);
const AT: LogId = LogId { index: 104, term: 5 };
const TIME: Duration = Duration::from_micros(412_345);

fn leadership(state: State, leader: Option<ReplicaId>) -> RaftEvent {
    RaftEvent::Leadership { term: 7, leader, state }
}

/// Returns every Raft event, with every cause.
fn raft_events() -> Vec<RaftEvent> {
    let rejections = [
        VoteRejection::HasLeader(Some(ReplicaId(3))),
        VoteRejection::HasLeader(None),
        VoteRejection::StaleLog(AT),
        VoteRejection::StaleTerm,
        VoteRejection::Voted(ReplicaId(3)),
    ];
    let step_downs = [
        StepDown::Transferred(OTHER, TransferReason::Requested),
        StepDown::Transferred(OTHER, TransferReason::Priority),
        StepDown::Transferred(OTHER, TransferReason::Ineligible),
        StepDown::Transferred(OTHER, TransferReason::Slow),
        StepDown::HigherTerm(OTHER),
        StepDown::NoContact,
        StepDown::HungDisk,
        StepDown::NoProgress,
        StepDown::NotAVoter,
    ];
    let ignored = [IgnoreReason::RecipientMismatch, IgnoreReason::DistantTerm];
    let mut all = vec![
        leadership(State::Leader, Some(ReplicaId(1))),
        leadership(State::Follower, Some(OTHER)),
        leadership(State::Candidate, None),
        RaftEvent::ElectionStarted(Campaign::Silence(Some(OTHER), TIME)),
        RaftEvent::ElectionStarted(Campaign::Silence(None, TIME)),
        RaftEvent::ElectionStarted(Campaign::Transfer(OTHER)),
        RaftEvent::ElectionStarted(Campaign::Crash(OTHER)),
        RaftEvent::Removed,
        RaftEvent::Replaced,
        RaftEvent::ClusterLostEntries(AT),
        RaftEvent::LostEntries(OTHER, AT),
    ];
    all.extend(rejections.map(|reason| RaftEvent::VoteRejected(OTHER, reason)));
    all.extend(step_downs.map(RaftEvent::SteppedDown));
    all.extend(ignored.map(|reason| RaftEvent::Ignored(OTHER, reason)));
    all
}

fn members() -> Membership {
    let mut members = [1, 2, 3, 4, 5].map(|id| Member::voter(id, "address"));
    members[0].replacement = Some(Replacement { directory_id: 9, is_promoted: false });
    members[1].next_role = None;
    members[2].role = None;
    members[3].next_role = Some(Role::Learner);
    Membership::initial(members)
}

fn is_routine(event: &Event) -> bool {
    use Event::{Received, RoundTrip, Sent, SnapshotTaken, Unreachable};
    matches!(
        event,
        RoundTrip { .. }
            | Sent { .. }
            | Received { .. }
            | Unreachable { .. }
            | SnapshotTaken { .. }
    )
}

fn all_events() -> Vec<Event> {
    let text: Arc<str> = "secret".into();
    let reasons = [
        StopReason::Requested,
        StopReason::Removed,
        FatalCause::Replaced.into(),
        FatalCause::ClusterLostEntries { at: AT }.into(),
        FatalCause::Storage(text.clone()).into(),
        FatalCause::Machine(text.clone()).into(),
        FatalCause::Diverged { index: 104 }.into(),
        FatalCause::Panic(text).into(),
    ];
    let mut all = vec![
        Event::Members((&members()).into()),
        Detail::DiskFull.into(),
        Detail::DiskFree.into(),
        Detail::TimeoutDoubled(TIME).into(),
        Detail::SlowLeader { round_trip: TIME, sync_lag: TIME, apply_lag: TIME, successor: OTHER }
            .into(),
        Event::Warning("secret".into()),
        Event::Repair(Repair::new("secret".into(), SystemTime::UNIX_EPOCH)),
    ];
    all.extend(sample_events(TIME).into_iter().filter(|event| !is_routine(event)));
    all.extend(raft_events().into_iter().map(|event| Detail::Raft(event).into()));
    all.extend(reasons.map(Event::Stopped));
    all
}

/// Returns the words that contain digits: IDs, positions, terms and durations.
fn figures(text: &str) -> Vec<&str> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || "@.".contains(c);
    let words = text.split(|c| !is_part(c));
    let words = words.map(|word| word.trim_matches('.'));
    let mut figures: Vec<&str> =
        words.filter(|word| word.contains(|c: char| c.is_ascii_digit())).collect();
    figures.sort_unstable();
    figures
}

#[test]
fn translations_contain_the_same_numbers() {
    for event in all_events() {
        let shown = page_event(|| 1.5, &event).expect("event should be shown");
        let Text { en, zh } = shown.text;
        assert_eq!(figures(&en), figures(&zh), "{en}\n{zh}");
        assert!(zh.contains(|c| c > '\u{4e00}'), "{zh} is not Chinese");
    }
}

#[test]
fn error_texts_are_not_shown() {
    for event in all_events() {
        let shown = format!("{:?}", page_event(|| 0.0, &event));
        assert!(!shown.contains("secret"), "{shown}");
    }
}

#[test]
fn high_frequency_events_are_hidden() {
    let samples = sample_events(Duration::from_millis(3)).into_iter();
    let frequent =
        samples.filter(|event| is_routine(event) || matches!(event, Event::Synced { .. }));
    let intermediate = [
        RaftEvent::FollowerMatched(OTHER),
        leadership(State::Follower, None),
        leadership(State::PreCandidate, None),
    ];
    for event in frequent.chain(intermediate.map(|event| Detail::Raft(event).into())) {
        assert_eq!(page_event(|| 0.0, &event), None, "{event}");
    }
}
