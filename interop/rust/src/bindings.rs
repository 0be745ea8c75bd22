//! The streaming and REST services. `interop/bindings` and `interop/python/grpc_peer.py` specify
//! their responses.
#![allow(missing_docs, reason = "the methods mirror the Java interfaces")]

use std::rc::Rc;

use diwan::hessian::Throwable;
use diwan::rpc::server::{MethodWorker, ServiceDescriptor};
use diwan::rpc::{RpcError, Service, Streaming};

use crate::protobuf::transform_cook_request;
use crate::service::remake_dish;
use crate::{Cook, Dish, samples};

/// The name under which SOFARPC knows [`Belt`]. Its Java interface has another observer type.
pub const SOFA_BELT: &str = "com.diwan.interop.SofaBelt";

#[diwan::service(interface = "com.diwan.interop.Belt")]
pub trait Belt {
    async fn serve(&self, count: Option<i32>) -> Result<Streaming<Dish>, &'static str>;
    async fn remake(&self, dishes: Streaming<Dish>) -> Streaming<Dish>;
    async fn sum(&self, numbers: Streaming<Option<i32>>) -> Result<i64, RpcError>;
}

#[diwan::service(interface = "com.diwan.interop.PbBelt", codecs(protobuf))]
pub trait PbBelt {
    async fn repeat(&self, request: Cook) -> Streaming<Cook>;
    async fn total(&self, requests: Streaming<Cook>) -> Result<Cook, RpcError>;
    async fn cook_each(&self, requests: Streaming<Cook>) -> Streaming<Cook>;
}

#[diwan::service(interface = "com.diwan.interop.Menu")]
pub trait Menu {
    #[rpc(http = "GET /menu/dishes/{number}?name={name}")]
    async fn find(&self, number: i32, name: Option<String>) -> Option<Dish>;
    #[rpc(http = "POST /menu/dishes")]
    async fn remake(&self, dish: Dish) -> Dish;
    #[rpc(http = "PUT /menu/notes/{key}")]
    async fn note(&self, key: String, text: String) -> String;
    #[rpc(http = "DELETE /menu/dishes/{number}")]
    async fn remove(&self, number: i32) -> Result<(), Throwable>;
}

/// The implementation of all three services.
pub struct CounterService;

impl Belt for CounterService {
    async fn serve(&self, count: Option<i32>) -> Result<Streaming<Dish>, &'static str> {
        let count = count.filter(|count| *count >= 0).ok_or("jammed")?;
        Ok(Streaming::iter((0..count).map(samples::sample_dish)))
    }

    async fn remake(&self, dishes: Streaming<Dish>) -> Streaming<Dish> {
        dishes.map(remake_dish)
    }

    async fn sum(&self, mut numbers: Streaming<Option<i32>>) -> Result<i64, RpcError> {
        let mut sum = 0;
        while let Some(number) = numbers.message().await? {
            sum += i64::from(number.unwrap_or_default());
        }
        Ok(sum)
    }
}

pub(crate) fn cook_with_portions(portions: i32) -> Cook {
    Cook {
        portions,
        ..Cook::default()
    }
}

impl PbBelt for CounterService {
    async fn repeat(&self, request: Cook) -> Streaming<Cook> {
        Streaming::iter((0..request.portions).map(cook_with_portions))
    }

    async fn total(&self, requests: Streaming<Cook>) -> Result<Cook, RpcError> {
        let sum = self
            .sum(requests.map(|request| Some(request.portions)))
            .await?;
        i32::try_from(sum)
            .map(cook_with_portions)
            .map_err(RpcError::in_stream)
    }

    async fn cook_each(&self, requests: Streaming<Cook>) -> Streaming<Cook> {
        requests.map(transform_cook_request)
    }
}

impl Menu for CounterService {
    async fn find(&self, number: i32, name: Option<String>) -> Option<Dish> {
        let mut dish = (number >= 0).then(|| samples::sample_dish(number))?;
        dish.item.name = name.or(dish.item.name);
        Some(dish)
    }

    async fn remake(&self, dish: Dish) -> Dish {
        remake_dish(dish)
    }

    async fn note(&self, key: String, text: String) -> String {
        format!("{key}={text}")
    }

    async fn remove(&self, number: i32) -> Result<(), Throwable> {
        if number < 0 {
            return Err(Throwable::new(
                "java.lang.IllegalStateException",
                "sold out",
            ));
        }
        Ok(())
    }
}

/// Publishes [`Belt`] as [`SOFA_BELT`].
pub(crate) struct SofaBelt(pub(crate) BeltServer<CounterService>);

impl Service for SofaBelt {
    fn descriptor(&self) -> ServiceDescriptor {
        ServiceDescriptor {
            interface: SOFA_BELT,
            ..self.0.descriptor()
        }
    }

    fn worker(&self) -> Vec<Rc<dyn MethodWorker>> {
        self.0.worker()
    }
}
