//! Adapts the admin API to axum.
//!
//! Every handler has the form `async fn(State, Call) -> Result<impl IntoResponse, ApiError>`.
//! [`ApiRouter`] binds it to a [`Route`] and boxes it, so axum's generic routing code is compiled
//! once for all routes, and an invalid parameter is reported as an [`ApiError`] like every other
//! failure.

use std::pin::Pin;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{FromRequest as _, FromRequestParts as _, Query, RawPathParams, Request};
use axum::handler::Handler;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, on};
use axum::{Json, Router};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::routes::{Method, Route};
use crate::{ApiError, ListQuery, Page, SortField, SortQuery, TOTAL_HEADER};

/// The result of a handler that returns JSON.
pub type Reply<T> = Result<Json<T>, ApiError>;

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, Json(self)).into_response()
    }
}

/// Returns a bare array or map, with the number of matches in a header.
pub fn with_total(body: impl Serialize, total: Option<usize>) -> Response {
    let mut response = Json(body).into_response();
    if let Some(total) = total {
        response.headers_mut().insert(TOTAL_HEADER, total.into());
    }
    response
}

/// A request whose body has been read.
pub struct ApiRequest {
    head: Parts,
    path: RawPathParams,
    pub body: Bytes,
}

impl ApiRequest {
    async fn from_request(request: Request) -> Result<Self, ApiError> {
        let (mut head, body) = request.into_parts();
        let path = RawPathParams::from_request_parts(&mut head, &())
            .await
            .map_err(|error| ApiError::with_status(error.status(), error))?;
        // Copy the extensions, because the body size limit is stored in them.
        let mut request = Request::new(body);
        request.extensions_mut().clone_from(&head.extensions);
        let body = Bytes::from_request(request, &())
            .await
            .map_err(|error| ApiError::with_status(error.status(), error))?;
        Ok(Self { head, path, body })
    }

    /// Returns a decoded path parameter. It is empty if the route has none of that name.
    pub fn path_parameter(&self, name: &str) -> &str {
        let parameter = self.path.iter().find(|(key, _)| *key == name);
        parameter.map_or("", |(_, value)| value)
    }

    pub fn headers(&self) -> &HeaderMap {
        &self.head.headers
    }

    /// Returns a value that a middleware has attached, such as the authenticated caller.
    pub fn extension<T: Send + Sync + 'static>(&self) -> Result<&T, ApiError> {
        let missing_error = || ApiError::internal("the request lacks a required extension");
        self.head.extensions.get().ok_or_else(missing_error)
    }

    pub fn query<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        let Query(query) = Query::try_from_uri(&self.head.uri).map_err(ApiError::invalid)?;
        Ok(query)
    }

    /// Returns the parameters that filter and page a list.
    pub fn list_query(&self) -> Result<ListQuery, ApiError> {
        self.query()
    }

    /// Sorts a list's matches by the parameter `sort`, and returns the requested page.
    pub fn sorted_page<T>(
        &self,
        mut matches: Vec<T>,
        fields: &[SortField<T>],
    ) -> Result<Page<T>, ApiError> {
        self.query::<SortQuery>()?.apply(&mut matches, fields)?;
        Ok(self.list_query()?.page(matches))
    }

    /// Parses the body as JSON, whatever its content type.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        serde_json::from_slice(&self.body).map_err(ApiError::invalid)
    }

    /// Parses the body as JSON. An empty body is the default value.
    pub fn json_or_default<T: DeserializeOwned + Default>(&self) -> Result<T, ApiError> {
        if self.body.is_empty() {
            Ok(T::default())
        } else {
            self.json()
        }
    }
}

type BoxFuture = Pin<Box<dyn Future<Output = Result<Response, ApiError>> + Send>>;

/// Binds the handlers of a service to routes of the admin API.
pub struct ApiRouter<S> {
    handlers: Handlers<S>,
    router: Router,
}

impl<S: Clone + Send + Sync + 'static> ApiRouter<S> {
    /// Creates a router whose handlers receive a clone of `state`.
    pub fn new(state: S) -> Self {
        Self {
            handlers: Handlers(state),
            router: Router::new(),
        }
    }

    /// Serves `route` with `handler`.
    #[must_use]
    pub fn bind<F, R>(mut self, route: Route, handler: fn(S, ApiRequest) -> F) -> Self
    where
        F: Future<Output = Result<R, ApiError>> + Send + 'static,
        R: IntoResponse,
    {
        let methods = self.handlers.on(method_filter(route), handler);
        self.router = self.router.route(route.path, methods);
        self
    }

    pub fn into_router(self) -> Router {
        self.router
    }
}

/// Binds a route of the admin API to a handler that uses axum's extractors.
pub trait BindAxum<S> {
    /// Serves `route` with `handler`.
    #[must_use]
    fn bind_axum<H: Handler<T, S>, T: 'static>(self, route: Route, handler: H) -> Self;
}

impl<S: Clone + Send + Sync + 'static> BindAxum<S> for Router<S> {
    fn bind_axum<H: Handler<T, S>, T: 'static>(self, route: Route, handler: H) -> Self {
        self.route(route.path, on(method_filter(route), handler))
    }
}

fn method_filter(route: Route) -> MethodFilter {
    match route.method {
        Method::Get => MethodFilter::GET,
        Method::Put => MethodFilter::PUT,
        Method::Post => MethodFilter::POST,
        Method::Delete => MethodFilter::DELETE,
    }
}

/// Binds handlers to a state, for a server whose routes are not in [`crate::routes`].
pub struct Handlers<S>(pub S);

macro_rules! methods {
    ($($name:ident $method:ident),*) => {$(
        #[doc = concat!("Routes `", stringify!($method), "` requests to `handler`.")]
        pub fn $name<F, R>(&self, handler: fn(S, ApiRequest) -> F) -> MethodRouter
        where
            F: Future<Output = Result<R, ApiError>> + Send + 'static,
            R: IntoResponse,
        {
            self.on(MethodFilter::$method, handler)
        }
    )*};
}

impl<S: Clone + Send + Sync + 'static> Handlers<S> {
    methods!(get GET, post POST);

    fn on<F, R>(&self, method: MethodFilter, handler: fn(S, ApiRequest) -> F) -> MethodRouter
    where
        F: Future<Output = Result<R, ApiError>> + Send + 'static,
        R: IntoResponse,
    {
        let state = self.0.clone();
        let boxed = move |call| -> BoxFuture {
            let state = state.clone();
            Box::pin(async move { Ok(handler(state, call).await?.into_response()) })
        };
        route_to_handler(method, Arc::new(boxed))
    }
}

fn route_to_handler(
    method: MethodFilter,
    handler: Arc<dyn Fn(ApiRequest) -> BoxFuture + Send + Sync>,
) -> MethodRouter {
    on(method, move |request: Request| async move {
        handler(ApiRequest::from_request(request).await?).await
    })
}
