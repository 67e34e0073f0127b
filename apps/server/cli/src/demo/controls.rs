//! Actions that the user can trigger from the keyboard or the dashboard.

use std::time::Duration;

use littleraft_api::etcdserverpb::Member;
use littleraft_dashboard::frame::Text;
use tonic::Status;

use super::replicas::{COUNT, SLOTS, State};
use super::watch::DemoState;

/// The timeout for listing the members.
const TIMEOUT: Duration = Duration::from_secs(2);

/// An action on a replica's process or network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Kills the process with SIGKILL.
    Kill,
    /// Pauses the process with SIGSTOP.
    Pause,
    /// Resumes the process with SIGCONT.
    Resume,
    /// Starts the process. If the process is already running, it is killed first.
    Start,
    /// Drops all messages to and from the other replicas.
    CutOff,
    /// Ends the partition.
    Mend,
}

/// A description of the completed action, or the reason why it failed.
pub type ActionResult = Result<Text, Text>;

impl DemoState {
    /// Performs an action on a replica.
    pub fn act(&self, action: Action, which: usize) -> ActionResult {
        let mut replicas = self.replicas();
        let (state, number) = (replicas.state(which), which + 1);
        let runs = state == State::Running;
        match action {
            Action::Kill if replicas.pid(which).is_some() => {
                replicas.kill(which);
                localized(
                    format!("Replica {number} was killed (SIGKILL)."),
                    format!("副本 {number} 已被杀死（SIGKILL）。"),
                )
            }
            Action::Pause if runs => {
                replicas.pause(which);
                localized(
                    format!(
                        "Replica {number} was paused (SIGSTOP): its connections stay open, but it \
                         does not respond."
                    ),
                    format!("副本 {number} 已暂停（SIGSTOP）：连接还在，但它不再出声。"),
                )
            }
            Action::Resume if state == State::Paused => {
                replicas.resume(which);
                localized(
                    format!("Replica {number} was resumed (SIGCONT)."),
                    format!("副本 {number} 继续运行（SIGCONT）。"),
                )
            }
            Action::Start => {
                replicas.kill(which);
                match replicas.start(which) {
                    Ok(()) => localized(
                        format!("Replica {number} was restarted."),
                        format!("副本 {number} 已重新启动。"),
                    ),
                    Err(error) => rejected(
                        format!("Replica {number} failed to start: {error}."),
                        format!("副本 {number} 无法启动：{error}。"),
                    ),
                }
            }
            Action::CutOff if runs && replicas.set_partitioned(which, true) => localized(
                format!("Replica {number} was partitioned: all its peer messages are dropped."),
                format!("副本 {number} 已断网：消息进不去，也出不来。"),
            ),
            Action::Mend if runs && replicas.set_partitioned(which, false) => localized(
                format!("Replica {number} was reconnected."),
                format!("副本 {number} 已恢复联网。"),
            ),
            Action::Resume => rejected(
                format!("Replica {number} is not paused."),
                format!("副本 {number} 没有暂停。"),
            ),
            _ => rejected(
                format!("Replica {number} is not running."),
                format!("副本 {number} 没有运行。"),
            ),
        }
    }

    /// Starts a new replica that joins the cluster.
    pub async fn add(&self) -> ActionResult {
        let Some((contact, members)) = self.first_responding(None).await else {
            return no_response();
        };
        let mut replicas = self.replicas();
        // A killed replica is still a member, so its slot and its data must not be reused for the
        // new replica.
        let is_free = |slot: &usize| {
            let url = format!("http://{}", replicas.peer_address(*slot));
            let is_member = members
                .iter()
                .any(|member| member.peer_ur_ls.contains(&url));
            !is_member && replicas.pid(*slot).is_none()
        };
        let Some(slot) = (COUNT..SLOTS).find(is_free) else {
            return rejected(
                format!("The demo supports at most {SLOTS} replicas."),
                format!("最多 {SLOTS} 个副本。"),
            );
        };
        let number = slot + 1;
        let started = replicas.prepare_join(slot, contact);
        match started.and_then(|()| replicas.start(slot)) {
            Ok(()) => localized(
                format!(
                    "Replica {number} is starting with an empty disk. It becomes a voter once it \
                     has caught up."
                ),
                format!("副本 {number} 以空磁盘启动，追上日志后获得投票权。"),
            ),
            Err(error) => rejected(
                format!("Replica {number} failed to start: {error}."),
                format!("副本 {number} 无法启动：{error}。"),
            ),
        }
    }

    /// Removes a replica from the cluster and starts a replacement.
    pub async fn replace(&self, which: usize) -> ActionResult {
        let Some((contact, _)) = self.first_responding(Some(which)).await else {
            return no_response();
        };
        let client = &self.clients[contact];
        let peer = self.replicas().peer_address(which);
        let removed = async {
            match client.member_at(&peer).await? {
                Some(member) => client.remove_member(member.id).await,
                None => Ok(()),
            }
        };
        if let Err(status) = removed.await {
            return retry_later(&status);
        }
        self.replicas().kill(which);
        let number = which + 1;
        let removed = |text: Text| Text {
            en: format!("Replica {number} was removed. {}", text.en),
            zh: format!("副本 {number} 已移除。{}", text.zh),
        };
        self.add().await.map(removed).map_err(removed)
    }

    /// Requests the member list from each replica except `other_than`. Returns the first replica
    /// that responds, together with its member list.
    async fn first_responding(&self, other_than: Option<usize>) -> Option<(usize, Vec<Member>)> {
        for which in self.reachable() {
            let contact = self.clients[which].members_within(TIMEOUT);
            if Some(which) != other_than
                && let Ok(members) = contact.await
            {
                return Some((which, members));
            }
        }
        None
    }
}

fn localized(en: String, zh: String) -> ActionResult {
    Ok(Text { en, zh })
}

fn rejected(en: String, zh: String) -> ActionResult {
    Err(Text { en, zh })
}

fn no_response() -> ActionResult {
    rejected("No replica is responding.".into(), "没有副本应答。".into())
}

fn retry_later(status: &Status) -> ActionResult {
    let reason = status.message();
    rejected(
        format!("The cluster cannot serve this request right now: {reason}."),
        format!("组现在无法做到：{reason}。"),
    )
}
