//! Ends a stream once its caller has lost the permission for it.

use futures_util::stream::{BoxStream, Stream, StreamExt, unfold};
use tokio::sync::watch;
use tonic::Status;

use crate::command::Caller;
use crate::status::rejected;
use crate::store::{AuthVersion, Permissions, Reader, Rejection};

/// Passes on the items of `stream` while `check` accepts the caller's permissions, and then fails.
pub fn while_permitted<T: Send + 'static>(
    stream: impl Stream<Item = Result<T, Status>> + Send + 'static,
    reader: &Reader,
    caller: Caller,
    check: impl Fn(Permissions<'_>) -> Result<(), Rejection> + Send + 'static,
) -> BoxStream<'static, Result<T, Status>> {
    let changes = reader.auth_changes();
    let reader = reader.clone();
    let permit = Box::new(move || reader.auth().stream_permissions(&caller).and_then(&check));
    let guarded = Guarded { stream: stream.boxed(), changes, permit };
    let items = unfold(Some(guarded), |guarded| async {
        let mut guarded = guarded?;
        let item = guarded.next().await?;
        let rest = item.is_ok().then_some(guarded);
        Some((item, rest))
    });
    items.boxed()
}

struct Guarded<T> {
    stream: BoxStream<'static, Result<T, Status>>,
    changes: watch::Receiver<AuthVersion>,
    permit: Box<dyn Fn() -> Result<(), Rejection> + Send>,
}

impl<T> Guarded<T> {
    async fn next(&mut self) -> Option<Result<T, Status>> {
        loop {
            let item = tokio::select! {
                item = self.stream.next() => Some(item?),
                Ok(()) = self.changes.changed() => None,
            };
            // The check follows the read, because the item may be newer than a change.
            if let Err(rejection) = (self.permit)() {
                return Some(Err(rejected(rejection)));
            } else if item.is_some() {
                return item;
            }
        }
    }
}
