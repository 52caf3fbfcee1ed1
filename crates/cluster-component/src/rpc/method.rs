//! The types behind a row of the [table](super::table).

use super::client::Components;
use super::error::RpcError;
use crate::PageStream;
use crate::component::Pins;
use cluster_types::msgpack::{Malformed, Pack, Unpack};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use std::sync::Arc;

/// Which other peers can call a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// Any peer of the network.
    Open,
    /// Peers that the consensus trusts.
    Trusted,
    /// None: only this peer itself calls it.
    Closed,
}

/// How request and response travel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// One request, one response.
    Unary,
    /// As `Unary`, for work that may take hours, such as collecting the garbage of a repository.
    Long,
    /// As `Long`, for calls that are made many times a second: the stream is kept open for the next call. If it
    /// breaks, the request is sent once more, so that it may arrive twice.
    Kept,
    /// One request, a stream of responses.
    Stream,
    /// A stream of requests; the response says that all were taken.
    Upload,
}

/// A row without its types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MethodInfo {
    /// `Service.Method`, as on the wire.
    pub name: &'static str,
    /// Which other peers can call it.
    pub policy: Policy,
    /// How it travels.
    pub shape: Shape,
    /// What it does, in a sentence.
    pub doc: &'static str,
}

/// A row of the table.
pub trait Method: 'static {
    /// Name, policy, shape and documentation.
    const INFO: MethodInfo;
    /// The request.
    type Req: Send + 'static;
    /// The response, or each item of a stream of them.
    type Resp: Send + 'static;
    /// How both are encoded; `None` for closed rows, which never leave the process.
    const FORM: Option<Form<Self::Req, Self::Resp>>;
}

/// How request and response are encoded.
#[derive(Debug)]
pub struct Form<Q, R> {
    pub(super) write_request: fn(&Q) -> Vec<u8>,
    pub(super) read_request: fn(&[u8]) -> Result<Q, Malformed>,
    pub(super) write_response: fn(&R) -> Vec<u8>,
    pub(super) read_response: fn(&[u8]) -> Result<R, Malformed>,
}

impl<Q, R> Clone for Form<Q, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Q, R> Copy for Form<Q, R> {}

impl<Q: Pack + Unpack, R: Pack + Unpack> Form<Q, R> {
    /// Each as its type says.
    pub(super) const OWN: Self = Self {
        write_request: Q::to_msgpack,
        read_request: Q::from_msgpack,
        write_response: R::to_msgpack,
        read_response: R::from_msgpack,
    };
}

/// A method with one response.
pub trait UnaryMethod: Method {
    /// Runs it at this peer.
    fn run(components: Arc<Components>, req: Self::Req) -> BoxFuture<'static, Result<Self::Resp, RpcError>>;

    /// Runs it for a tenant. `None`: a tenant cannot call it.
    fn run_for(
        _: Arc<Components>,
        _: Arc<dyn Pins>,
        _: Self::Req,
    ) -> Option<BoxFuture<'static, Result<Self::Resp, RpcError>>> {
        None
    }
}

/// A method with a stream of responses.
pub trait StreamMethod: Method {
    /// Runs it at this peer.
    fn run(components: Arc<Components>, req: Self::Req) -> PageStream<Self::Resp, RpcError>;

    /// Runs it for a tenant. `None`: a tenant cannot call it.
    fn run_for(_: Arc<Components>, _: Arc<dyn Pins>, _: Self::Req) -> Option<PageStream<Self::Resp, RpcError>> {
        None
    }
}

/// A method that takes a stream of requests.
pub trait UploadMethod: Method {
    /// Runs it at this peer. The values count as complete only if the stream ends without an error.
    fn run(
        components: Arc<Components>,
        values: BoxStream<'static, Result<Self::Req, RpcError>>,
    ) -> BoxFuture<'static, Result<(), RpcError>>;
}
