//! Work that runs to completion after the client disconnects, as in the reference: Kubo's clients and intermediate
//! proxies may have short timeouts, but the requested operation should still happen. A client can
//! [ask otherwise](patience).

use cluster_component::{patience, trace};

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// Does the work in a task of its own, and returns its result. It holds `slots` until its end.
pub(super) async fn work<T: Send + 'static>(
    slots: impl Send + 'static,
    work: impl Future<Output = T> + Send + 'static,
) -> T {
    result(spawn(async move {
        let _until_its_end = slots;
        work.await
    }))
    .await
}

/// Reads the stream in a task of its own. If nobody wants its items any more, it is still read to its end.
pub(super) fn stream<T: Send + 'static>(items: impl Stream<Item = T> + Send + 'static) -> BoxStream<'static, T> {
    let (sender, receiver) = mpsc::channel(1);
    let reading = spawn(async move {
        let mut items = std::pin::pin!(items);
        while let Some(item) = items.next().await {
            let _client_is_gone = sender.send(item).await;
        }
    });
    let items = futures::stream::unfold((receiver, Some(reading)), |(mut receiver, mut reading)| async move {
        let item = receiver.recv().await;
        if item.is_none() {
            result(reading.take()?).await;
        }
        Some((item?, (receiver, reading)))
    });
    items.boxed()
}

fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(patience::carry(trace::carry(Box::pin(work))))
}

/// The result of a task. A panic propagates to the caller. A task is cancelled only when the program ends.
async fn result<T>(task: JoinHandle<T>) -> T {
    match task.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn work_completes_after_the_caller_stops_waiting() {
        let done = Arc::new(AtomicUsize::new(0));
        let step = |done: &Arc<AtomicUsize>| {
            let done = Arc::clone(done);
            async move {
                tokio::task::yield_now().await;
                done.fetch_add(1, Ordering::SeqCst)
            }
        };

        assert!(work((), step(&done)).now_or_never().is_none());
        let (one, two) = (step(&done), step(&done));
        let mut items = stream(futures::stream::iter([one.boxed(), two.boxed()]).then(|step| step));
        assert!(items.next().await.is_some());
        drop(items);

        cluster_testkit::eventually("all is done", || done.load(Ordering::SeqCst) == 3).await;
    }
}
