use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use littleraft_testing::{App, Test};
use tokio::time::{sleep, timeout};

use crate::{Change, Command, Expired, Prices, RETAINED, next_changes, run_outbox};

const SECOND: Duration = Duration::from_secs(1);

fn set(price: u64) -> Command {
    Command::Set { item: "tea".into(), price }
}

/// A remote system that is slow, fails every third request, and ignores repeated changes.
#[derive(Default)]
struct Receiver {
    changes: RefCell<Vec<Change>>,
    requests: Cell<u64>,
}

impl Receiver {
    async fn receive(self: Rc<Self>, page: Vec<Change>) -> io::Result<()> {
        sleep(SECOND / 5).await;
        self.requests.update(|count| count + 1);
        if self.requests.get().is_multiple_of(3) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let mut changes = self.changes.borrow_mut();
        let seen = changes.last().map_or(0, |change| change.number);
        changes.extend(page.into_iter().filter(|change| change.number > seen));
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn feed_and_outbox_miss_nothing_under_random_faults() {
    for seed in 1..=5 {
        let receiver = Rc::new(Receiver::default());
        let remote = receiver.clone();
        let app = App::new(Prices::default).task(move |replica| {
            let remote = remote.clone();
            run_outbox(replica, move |page| remote.clone().receive(page))
        });
        let test = Test::new(app).seeds(seed..=seed);
        test.run(async |cluster| {
            // The test cluster may repeat a seed.
            receiver.changes.take();
            receiver.requests.take();
            cluster.inject_faults();
            let mut feed: Vec<Change> = Vec::new();
            let mut follow = async || {
                let cursor = feed.last().map_or(0, |change| change.number);
                if let Ok(Ok(page)) =
                    timeout(SECOND, next_changes(&cluster.any().await, cursor)).await
                {
                    feed.extend(page);
                }
                feed.len()
            };
            let mut acknowledged = Vec::new();
            for price in 0..100 {
                if cluster.any().await.propose(set(price)).await.is_ok() {
                    acknowledged.push(price);
                }
                sleep(SECOND / 4).await;
                follow().await;
            }
            let changes = Vec::from(cluster.assert_agreement(|state| state.changes.clone()).await);
            while follow().await < changes.len() || receiver.changes.borrow().len() < changes.len()
            {
            }

            assert!(!acknowledged.is_empty());
            assert!(acknowledged.iter().all(|price| changes.iter().any(|own| own.price == *price)));
            assert_eq!((&feed, &*receiver.changes.borrow()), (&changes, &changes));
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn cursor_expires_only_after_the_delivery_and_the_retention() {
    let test = Test::new(App::new(Prices::default));
    test.run(async |cluster| {
        let replica = cluster.replica(1);
        for proposal in Vec::from_iter((0..RETAINED + 5).map(|price| replica.propose(set(price)))) {
            proposal.await.unwrap();
        }
        assert_eq!(next_changes(&replica, 0).await.unwrap()[0].number, 1);
        replica.propose(Command::Delivered { through: RETAINED + 2 }).await.unwrap();
        assert!(next_changes(&replica, 1).await.unwrap_err().is::<Expired>());
        assert_eq!(next_changes(&replica, 2).await.unwrap()[0].number, 3);
    })
    .await;
}
