//! Nacos payloads as gRPC messages. Tonic's decoder is not used, because it would buffer a message
//! outside of the node's memory budget.

use std::sync::Arc;

use diwan_core_net::admission::{CLIENT_MEMORY, GrpcReader, Reservation};
use diwan_wire_nacos::{Code, Payload, PayloadError};
use tonic::Status;

use super::Rejections;
use super::grpc_transport::RequestBody;

/// Maximum size of a gRPC message, in bytes. Nacos has the same limit.
const MESSAGE_BYTES_MAX: usize = 10 << 20;

/// Reader of the Nacos payloads in one gRPC call.
pub(super) struct PayloadReader {
    reader: GrpcReader<RequestBody>,
    rejections: Arc<Rejections>,
}

impl PayloadReader {
    pub(super) fn new(body: RequestBody, rejections: Arc<Rejections>) -> Self {
        Self {
            reader: GrpcReader::new(body, MESSAGE_BYTES_MAX, &CLIENT_MEMORY),
            rejections,
        }
    }

    /// Requires that the next payload starts in time, as that of a unary call must.
    pub(super) fn expect_payload(&mut self) {
        self.reader.expect_message();
    }

    /// Returns the next payload with its memory reservation. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<(Payload, Reservation)>, Status> {
        let message = match self.reader.next().await {
            Ok(Some(message)) => message,
            Ok(None) => return Ok(None),
            Err(error) => {
                let status = Status::new(i32::from(error.grpc_status()).into(), error.to_string());
                if status.code() == tonic::Code::ResourceExhausted {
                    self.rejections.count_rejection(Code::TooLarge);
                }
                return Err(status);
            }
        };

        if message.is_compressed {
            self.rejections.count_rejection(Code::BadParameter);
            return Err(Status::unimplemented(
                "compressed messages are not supported",
            ));
        }

        match Payload::read(message.bytes) {
            Ok(payload) => Ok(Some((payload, message.reservation))),
            Err(error @ PayloadError::TooManyElements(_)) => {
                CLIENT_MEMORY.count_too_large();
                self.rejections.count_rejection(Code::TooLarge);
                Err(Status::resource_exhausted(error.to_string()))
            }
            Err(error @ PayloadError::Malformed(_)) => {
                self.rejections.count_rejection(Code::BadParameter);
                Err(Status::invalid_argument(error.to_string()))
            }
        }
    }
}
