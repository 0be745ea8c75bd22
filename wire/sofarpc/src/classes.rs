//! The request and response classes, with their fields in the order used by SOFARPC 5.13.2 for
//! Java.

use diwan_wire_hessian::{Typed, typed};

use crate::names;

pub(crate) fn request_class() -> &'static Typed {
    typed!(
        names::REQUEST_CLASS,
        &[
            "targetAppName",
            "methodName",
            "targetServiceUniqueName",
            "requestProps",
            "methodArgSigs",
        ]
    )
}

pub(crate) fn response_class() -> &'static Typed {
    typed!(
        names::RESPONSE_CLASS,
        &["isError", "errorMsg", "appResponse", "responseProps"]
    )
}
