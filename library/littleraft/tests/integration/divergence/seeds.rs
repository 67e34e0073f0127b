//! Divergences and correct state machines under random faults.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::join_all;
use littleraft_core::Entry;
use littleraft_test_support::seeds;
use littleraft_testing::{App, Test, TestCluster};
use tokio::time::sleep;

use super::*;

/// The number of entries between two snapshots, and of those that a paused replica keeps.
const LOG_ENTRIES_KEPT: u64 = 40;

#[tokio::test(start_paused = true)]
async fn correct_state_machine_raises_no_alarm_under_random_faults() {
    let app = App::with(|builder, _| {
        let has_copies = builder.id().0 == 1;
        let config = test_config(|config| config.digest_interval = Some(SECOND / 2));
        builder.config(config).start(move || Shop::<0> { has_copies, ..Shop::default() })
    });
    let test = Test::new(app).seeds(seeds(3));
    test.run(async |cluster| {
        cluster.inject_faults();
        for turn in 0..40 {
            drop(cluster.any().await.propose(Command::Tag(turn % 7, turn.to_string())).await);
            tokio::time::sleep(SECOND / 2).await;
            for id in cluster.ids().into_iter().filter(|id| cluster.is_up(*id)) {
                assert_eq!(cluster.replica(id).status().digest_mismatch, None);
            }
        }
        cluster.assert_agreement(|shop| shop.tags.clone()).await;
        let compared = |id| cluster.replica(id).status().last_matching_digest.is_some();
        cluster.any().await.propose(Command::Deposit(1)).await.unwrap();
        tokio::time::sleep(5 * SECOND).await;
        assert!(cluster.ids().into_iter().all(compared));
    })
    .await;
}

/// Records the fees that it has charged, so that a test can tell a wrong state from a correct one.
#[derive(Default, Serialize, Deserialize)]
struct Account {
    deposits: u64,
    fees: u64,
    #[serde(skip)]
    is_wrong: bool,
    /// Set once a correct replica has restored a wrong state.
    #[serde(skip)]
    has_spread: Arc<AtomicBool>,
}

impl StateMachine for Account {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: &Context) {
        self.deposits += 1;
        self.fees += u64::from(self.is_wrong);
    }

    fn restore(&mut self, snapshot: Self) {
        (self.deposits, self.fees) = (snapshot.deposits, snapshot.fees);
        self.has_spread.fetch_or(self.fees > 0 && !self.is_wrong, Relaxed);
    }
}

/// Keeps members away for long enough to end the wait for their reports.
async fn run_faults(cluster: &TestCluster<Account>) {
    for _ in 0..20 {
        let id = 1 + cluster.random(cluster.ids().len() as u64);
        match cluster.random(10) {
            0 | 1 => cluster.crash(id),
            2 => cluster.isolate(id),
            3 => cluster.delay(id, SECOND / 5),
            4 | 5 => cluster.restart(id).unwrap(),
            6 => cluster.heal(),
            _ => {}
        }
        for id in cluster.ids().into_iter().filter(|id| cluster.is_up(*id)) {
            drop(cluster.replica(id).propose(()));
        }
        sleep(SECOND / 4 * (1 << cluster.random(6))).await;
    }
    cluster.heal();
    let stopped = cluster.ids().into_iter().filter(|id| !cluster.is_up(*id));
    stopped.for_each(|id| cluster.restart(id).unwrap());
}

/// Writes until the log would exceed its limit several times, and lets the comparisons finish.
async fn write_and_settle(cluster: &TestCluster<Account>) {
    sleep(10 * SECOND).await;
    let mut written = 0;
    while written < 10 * LOG_ENTRIES_KEPT {
        let replica = cluster.any().await;
        let results = join_all((0..10).map(|_| replica.propose(()))).await;
        written += results.iter().flatten().count() as u64;
    }
    sleep(15 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn correct_majority_wins_under_random_faults() {
    for seed in seeds(4) {
        let voters = if seed % 4 == 0 { 5 } else { 3 };
        let has_spread = Arc::new(AtomicBool::new(false));
        let shared = has_spread.clone();
        let app = App::with(move |builder, _| {
            let (is_wrong, has_spread) = (builder.id().0 <= voters / 2, shared.clone());
            let config = test_config(|config| {
                config.digest_interval = Some(SECOND);
                config.catch_up_bytes = LOG_ENTRIES_KEPT * Entry::OVERHEAD_BYTES as u64;
                config.snapshot_entries = Some(LOG_ENTRIES_KEPT);
            });
            builder.config(config).start(move || Account {
                is_wrong,
                has_spread: has_spread.clone(),
                ..Account::default()
            })
        });
        let test = Test::new(app).replicas(voters).allow_divergence().seeds(seed..=seed);
        test.run(async |cluster| {
            run_faults(&cluster).await;
            write_and_settle(&cluster).await;
            let mut served = Vec::new();
            for replica in cluster.ids().into_iter().map(|id| cluster.replica(id)) {
                served.extend(replica.read(|account| account.fees).await);
                let status = replica.status();
                assert!(
                    status.last_index - status.first_index < 5 * LOG_ENTRIES_KEPT,
                    "{status:?}"
                );
            }
            // A member that has copied a wrong state counts for it.
            if has_spread.load(Relaxed) {
                assert_eq!(BTreeSet::from_iter(&served).len(), 1, "{served:?}");
            } else {
                assert_eq!(served, vec![0; voters as usize / 2 + 1]);
            }
        })
        .await;
    }
}
