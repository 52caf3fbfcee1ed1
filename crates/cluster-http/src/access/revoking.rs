//! Ends the requests of a user of the cluster whose login was revoked while they run: lists, uploads, downloads and
//! streams of events.

use super::{Guard, Refused, User, Users};
use crate::server::{Aborted, ResponseBody};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use http::{Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

const CHECKED_EVERY: Duration = Duration::from_secs(1);

/// A request has this long for the head of its response. It can be the revocation itself, which waits for other peers.
const FIRST_CHECKED_AFTER: Duration = Duration::from_secs(4);

const REVOKED: &str = "unauthorized: this login was revoked, or its rights were changed";

struct UntilRevoked {
    body: ResponseBody,
    revoked: BoxFuture<'static, ()>,
}

impl Guard {
    /// Answers a request, and cuts the response off if its login is revoked.
    ///
    /// # Errors
    /// When that happens before the response begins.
    pub async fn until_revoked(
        &self,
        user: Option<User>,
        answer: impl Future<Output = Response<ResponseBody>>,
    ) -> Result<Response<ResponseBody>, Refused> {
        let Some(user) = user.filter(User::is_of_cluster) else { return Ok(answer.await) };
        let revoked = |wait| Arc::clone(&self.users).revoked(user.clone(), wait);
        // Order: work that is done is reported.
        tokio::select! {
            biased;
            answer = answer => Ok(answer.map(|body| UntilRevoked { body, revoked: revoked(CHECKED_EVERY).fuse().boxed() }.boxed_unsync())),
            () = revoked(FIRST_CHECKED_AFTER) => Err(Refused::new(StatusCode::UNAUTHORIZED, REVOKED)),
        }
    }
}

impl Users {
    async fn revoked(self: Arc<Self>, user: User, wait: Duration) {
        tokio::time::sleep(wait).await;
        while self.still_allows(&user).await == Ok(true) {
            tokio::time::sleep(CHECKED_EVERY).await;
        }
    }

    async fn still_allows(&self, user: &User) -> Result<bool, Refused> {
        let allows = |now: User| now.hash == user.hash && now.role >= user.role && now.is_tenant <= user.is_tenant;
        let has_token = match user.token_id() {
            Some(id) => self.token(id).await?.is_some(),
            None => true,
        };
        Ok(has_token && self.find(&user.name).await?.is_some_and(allows))
    }
}

impl Body for UntilRevoked {
    type Data = Bytes;
    type Error = Aborted;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Aborted>>> {
        match self.revoked.poll_unpin(cx) {
            Poll::Ready(()) => Poll::Ready(Some(Err(Aborted(REVOKED.into())))),
            Poll::Pending => Pin::new(&mut self.body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
