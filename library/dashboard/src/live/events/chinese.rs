//! Chinese translations of the events.

use littleraft::internal::Detail;
use littleraft::membership::{Member, Role};
use littleraft::status::{Campaign, Event, State};
use littleraft_core::{IgnoreReason, RaftEvent, StepDown, TransferReason, VoteRejection};

/// Describes an event without naming the replica. Falls back to English if there is no translation.
pub fn describe(event: &Event) -> String {
    match event {
        Event::Leadership { term, leader, state, .. } => match (state, leader) {
            (State::Leader, _) => format!("成为任期 {term} 的领导者"),
            (State::Follower, Some(leader)) => format!("在任期 {term} 中跟随 {leader}"),
            (State::Candidate, _) => format!("在任期 {term} 中请求投票"),
            _ => event.to_string(),
        },
        Event::ElectionStarted { cause, .. } => election(*cause),
        Event::Members(membership) => {
            let members: Vec<String> = membership.members.iter().map(member).collect();
            format!("得知组的成员现在是：{}", members.join("、"))
        }
        Event::SendingSnapshot { to, position: at, .. } => {
            format!("正在向 {to} 发送状态在 {at} 处的快照")
        }
        Event::SnapshotSent { to, .. } => format!("向 {to} 发送了快照"),
        Event::SnapshotReceived { from, position: at, .. } => {
            format!("从 {from} 收到了状态在 {at} 处的快照")
        }
        Event::Synced { latency, .. } => format!("用了 {latency:.1?} 才把日志刷盘"),
        other => other.detail().map_or_else(|| other.to_string(), detail),
    }
}

fn detail(detail: &Detail) -> String {
    match detail {
        Detail::Raft(event) => raft(event),
        Detail::FollowerStalled(id) => format!(
            "发现 {id} 响应心跳，却不保存条目：请检查它的磁盘，以及网络是否丢弃大的数据包（MTU）"
        ),
        Detail::DiskFull => {
            "的日志无法增长：磁盘已满，或者进程打开的文件过多（`ulimit -n`）；恢复之前不接受提案"
                .to_owned()
        }
        Detail::DiskFree => "的日志又可以增长了".to_owned(),
        Detail::SlowLeader { round_trip, sync_lag, apply_lag, successor } => format!(
            "较慢，正在把领导权移交给 {successor}：到多数副本的往返时间 {round_trip:.1?}，\
             刷盘延迟 {sync_lag:.1?}，应用延迟 {apply_lag:.1?}"
        ),
        Detail::TimeoutDoubled(timeout) => format!("因回应缓慢，把选举超时提高到了 {timeout:.1?}"),
        other => other.to_string(),
    }
}

fn election(cause: Campaign) -> String {
    match cause {
        Campaign::Silence(Some(leader), time) => {
            format!("发起竞选：领导者（{leader}）已沉默 {time:.1?}")
        }
        Campaign::Silence(None, time) => {
            format!("发起竞选：已有 {time:.1?} 没有任何领导者的消息")
        }
        Campaign::Transfer(leader) => {
            format!("发起竞选：{leader} 把领导权转交给它")
        }
        Campaign::Crash(peer) => {
            format!("发起竞选：副本 {peer} 已关闭连接，并拒绝新的连接")
        }
        other => format!("发起竞选：{other:?}"),
    }
}

fn member(member: &Member) -> String {
    let id = member.id;
    match (member.role, member.next_role) {
        (_, None) => format!("{id}（将离开）"),
        _ if member.is_rejoining => format!("{id}（正在更换数据目录）"),
        (Role::Voter, Some(Role::Voter)) => id.to_string(),
        (_, Some(Role::Voter)) => format!("{id}（将获得投票权）"),
        (_, Some(_)) => format!("{id}（学习者）"),
    }
}

fn raft(event: &RaftEvent) -> String {
    match event {
        RaftEvent::VoteRejected(candidate, reason) => {
            format!("拒绝投票给 {candidate}：{}", rejection_reason(*reason))
        }
        RaftEvent::SteppedDown(reason) => format!("不再担任领导者：{}", step_down_reason(*reason)),
        RaftEvent::Removed => "被移出了组".to_owned(),
        RaftEvent::Replaced => "被另一个数据目录取代".to_owned(),
        RaftEvent::ClusterLostEntries(at) => format!("在 {at} 处已提交的条目与领导者的不同"),
        RaftEvent::LostEntries(member, at) => format!(
            "发现副本 {member} 丢失了直到 {at} 的、已经确认过的条目：它的数据目录是从旧拷贝恢复的，或者它的磁盘会丢失\
             已经刷盘的数据；领导者会重新发送这些条目；请更换这个成员"
        ),
        RaftEvent::Ignored(from, reason) => {
            format!("不再理会副本 {from}：{}", ignore_reason(*reason))
        }
        other => Detail::Raft(other.clone()).to_string(),
    }
}

fn rejection_reason(reason: VoteRejection) -> String {
    match reason {
        VoteRejection::HasLeader(Some(leader)) => format!("{leader} 是领导者"),
        VoteRejection::HasLeader(None) => "它答应过一位领导者要等待".to_owned(),
        VoteRejection::StaleLog(last) => format!("对方的日志到 {last} 为止，缺少更新的条目"),
        VoteRejection::StaleTerm => "对方的任期已经过去".to_owned(),
        VoteRejection::Voted(other) => format!("它已经投票给 {other}"),
        other => format!("{other:?}"),
    }
}

fn step_down_reason(reason: StepDown) -> String {
    match reason {
        StepDown::Transferred(to, reason) => match reason {
            TransferReason::Priority => format!("由优先级更高的 {to} 接任"),
            TransferReason::Ineligible => format!("它不具备领导资格，由 {to} 接任"),
            TransferReason::Slow => format!("由更快的 {to} 接任"),
            _ => format!("应要求由 {to} 接任"),
        },
        StepDown::HigherTerm(by) => format!("据 {by} 说，有过一次它没有参加的选举"),
        StepDown::NoContact => "在一个选举超时内，没有得到多数副本的回应".to_owned(),
        StepDown::HungDisk => "它的磁盘比多数副本的慢了十个选举超时".to_owned(),
        StepDown::NoProgress => "在五个选举超时内，它既不能提交，也不能移交".to_owned(),
        StepDown::NotAVoter => "它不再有投票权".to_owned(),
        other => format!("{other:?}"),
    }
}

fn ignore_reason(reason: IgnoreReason) -> &'static str {
    match reason {
        IgnoreReason::RecipientMismatch => {
            "它的消息是发给另一个集群、副本或数据目录的；更换丢失的磁盘期间这是正常的，否则请核对各成员的地址"
        }
        IgnoreReason::DistantTerm => {
            "它的任期超前了一百万次选举，这个副本正在逐步接近；如果这里没有发生过这样的事，就是有人在冒用它的名义发送消息"
        }
    }
}
