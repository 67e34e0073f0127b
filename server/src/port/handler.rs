//! A type-erased request handler.

use std::sync::Arc;
use std::task::{Context, Poll};

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use tower::Service;

type ResponseFuture = BoxFuture<'static, Result<Response, !>>;

/// An async function from a request to its response. Unlike axum's routers and middleware, nested
/// handlers are not cloned for each request, which is a large part of the cost of a small request.
#[derive(Clone)]
pub struct Handler(Arc<dyn Fn(Request) -> ResponseFuture + Send + Sync>);

impl Handler {
    /// Creates a handler that calls `handle` with `state` and each request.
    pub fn new<S, F>(state: S, handle: fn(Arc<S>, Request) -> F) -> Self
    where
        S: Send + Sync + 'static,
        F: Future<Output = Response> + Send + 'static,
    {
        let state = Arc::new(state);
        Self(Arc::new(move |request| Box::pin(handle(Arc::clone(&state), request).map(Ok))))
    }

    /// Creates a handler from a service that is always ready, such as a router or a gRPC service.
    pub fn from_service<S>(service: S) -> Self
    where
        S: Service<Request, Error = !, Response: IntoResponse, Future: Send>,
        S: Clone + Send + Sync + 'static,
    {
        Self(Arc::new(move |request| {
            let response = service.clone().call(request);
            Box::pin(response.map_ok(IntoResponse::into_response))
        }))
    }

    /// Handles a request.
    pub fn run(&self, request: Request) -> impl Future<Output = Response> + Send + Unpin + use<> {
        self.0(request).map(|Ok(response)| response)
    }
}

/// Lets a gRPC client call the handler directly.
impl Service<Request<tonic::body::Body>> for Handler {
    type Response = Response;
    type Error = !;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
        self.0(request.map(axum::body::Body::new))
    }
}
