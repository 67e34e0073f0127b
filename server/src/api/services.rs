//! Routes gRPC requests to their services, after recording metrics and authorizing the caller.

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use littleraft_api::SCHEMA;
use tonic::Status;
use tonic::server::NamedService;
use tower::Service;

use super::request_metrics::MethodCounters;
use super::{Api, large_txn};
use crate::port::handler::Handler;

/// The gRPC services of a full member.
pub struct Services {
    api: Arc<Api>,
    counters: MethodCounters,
    /// The service for each method's path. Methods are routed individually, so that a request for
    /// an unknown method gets a clear error.
    methods: HashMap<String, Handler>,
}

impl Services {
    /// Creates an empty set of services.
    pub fn new(api: Arc<Api>) -> Self {
        Self {
            counters: MethodCounters::new(&api.metrics.requests, api.traces.clone()),
            api,
            methods: HashMap::new(),
        }
    }

    /// Adds all methods of `service`.
    pub fn with<S>(mut self, service: S) -> Self
    where
        S: Service<Request, Error = !, Response: IntoResponse, Future: Send>,
        S: NamedService + Clone + Send + Sync + 'static,
    {
        let descriptor = SCHEMA.get_service_by_name(S::NAME);
        let descriptor = descriptor.expect("service should be in the schema");
        let handler = Handler::from_service(service);
        for method in descriptor.methods() {
            let path = format!("/{}/{}", S::NAME, method.name());
            self.methods.insert(path, handler.clone());
        }
        self
    }

    /// Returns the handler for all gRPC requests.
    pub fn into_handler(self) -> Handler {
        Handler::new(self, Self::handle)
    }

    async fn handle(self: Arc<Self>, request: Request) -> Response {
        let route = |request| self.route(request);
        self.counters.measure(request, route).await
    }

    async fn route(&self, request: Request) -> Result<Response, Status> {
        let (mut head, body) = request.into_parts();
        let caller = self.api.authorize(&head).await?;
        head.extensions.insert(caller);
        let request = Request::from_parts(head, body);
        let path = request.uri().path();
        let service = self.methods.get(path).ok_or_else(|| unimplemented(path))?;
        if path == large_txn::PATH {
            // This future is large, so keep it out of the futures of all other requests.
            Box::pin(self.api.dispatch_txn(request, service)).await
        } else {
            Ok(service.run(request).await)
        }
    }
}

fn unimplemented(path: &str) -> Status {
    let method = path.trim_start_matches('/').replace('/', ".");
    Status::unimplemented(format!("{method} is not implemented"))
}
