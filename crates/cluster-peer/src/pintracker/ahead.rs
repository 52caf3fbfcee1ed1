//! Reads the pages of a scan in a task of its own, so that a long list uses several processors, and goes on while the disk is read.

use cluster_component::tasks::{TaskScope, blocking};
use cluster_types::store::StoreError;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use tokio::sync::mpsc;

/// The most pages that wait. Reading continues when half of them were taken.
const PAGES_MAX: usize = 8;

/// The pages of a scan.
pub(super) type Pages<T, E> = BoxStream<'static, Result<T, E>>;

/// Returns the same pages. If the tasks are stopped first, an error follows those that were read.
pub(super) fn read_ahead<T: Send + 'static, E: From<StoreError> + Send + 'static>(
    tasks: Option<&TaskScope>,
    pages: Pages<T, E>,
) -> Pages<T, E> {
    let Some(tasks) = tasks else { return pages };
    let ((sender, receiver), stopping) = (mpsc::channel(PAGES_MAX), tasks.stopping());
    // `None` marks the end.
    let mut pages = pages.map(Some).chain(futures::stream::iter([None])).fuse();
    tasks.spawn_until_stopped("read-ahead", async move {
        while sender.reserve_many(PAGES_MAX / 2).await.is_ok()
            && let Some(page) = pages.next().await
            && sender.send(page).await.is_ok()
        {
            // Each read would hand the other tasks of this thread to another one. This does it once.
            blocking(|| {
                while !stopping.is_cancelled()
                    && let Ok(room) = sender.try_reserve()
                    && let Some(page) = pages.next().now_or_never().flatten()
                {
                    room.send(page);
                }
            });
        }
    });
    let pages = futures::stream::unfold(receiver, |mut receiver| async move {
        let stopped = || Some(Err(StoreError::Closed("the tracker was stopped".into()).into()));
        let page = receiver.recv().await.unwrap_or_else(stopped)?;
        Some((page, receiver))
    });
    pages.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_testkit::tasks::TokioSpawn;
    use futures::TryStreamExt;
    use std::sync::Arc;

    #[tokio::test(flavor = "multi_thread")]
    async fn all_pages_arrive_in_order_even_if_some_must_be_awaited() {
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        let pages = futures::stream::iter(0..1_000).then(|page| async move {
            if page % 7 == 0 {
                tokio::task::yield_now().await;
            }
            Ok(page)
        });

        let read: Result<Vec<_>, StoreError> = read_ahead(Some(&tasks), pages.boxed()).try_collect().await;

        assert_eq!(read, Ok((0..1_000).collect()));
    }

    #[tokio::test]
    async fn a_stopped_scan_has_read_only_a_few_pages_and_does_not_look_complete() {
        let tasks = TaskScope::new(Arc::new(TokioSpawn));
        let mut pages = read_ahead(Some(&tasks), futures::stream::iter(0..1_000).map(Ok).boxed());
        assert_eq!(pages.next().await, Some(Ok(0)));

        tasks.stop().await;

        let rest: Vec<_> = pages.take(PAGES_MAX + 1).collect().await;
        assert!(matches!(rest.last(), Some(Err(StoreError::Closed(_)))), "{rest:?}");
    }
}
