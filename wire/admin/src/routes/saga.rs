//! The routes of sagas and their definitions.

#[cfg(test)]
use serde_json::{Map, Value};

#[cfg(test)]
use crate::{Empty, Period, VersionQuery, saga::*};

routes! {
    LIST_MACHINES: Get "/saga/v1/machines", Viewer,
        "List saga definitions",
        [.list().returns::<MachineList>()];

    DEFINE_MACHINE: Post "/saga/v1/machines", Operator,
        "Store a definition in Seata's state language",
        [.query::<TenantQuery>().query::<VersionQuery>().body::<Value>().returns::<Empty>()];

    GET_MACHINE: Get "/saga/v1/machines/{name}", Viewer,
        "Show a saga definition with its layout",
        [.query::<DefinitionQuery>().returns::<SagaDefinition>()];

    CHECK_DEFINITION: Post "/saga/v1/check", Operator,
        "Check a saga definition without storing it",
        [.query::<TenantQuery>().body::<Value>().returns::<SagaCheck>()];

    LIST_SAGAS: Get "/saga/v1/sagas", Viewer,
        "List sagas",
        [.query::<SagaQuery>().query::<Period>().list().returns::<SagaList>()];

    START_SAGA: Post "/saga/v1/sagas", Operator,
        "Start a saga",
        [.body::<StartSaga>().returns::<SagaDetails>()];

    GET_SAGA: Get "/saga/v1/sagas/{id}", Viewer,
        "Show a saga with its history",
        [.returns::<SagaDetails>()];

    GET_SAGA_DRAWING: Get "/saga/v1/sagas/{id}/{operation}", Viewer,
        "Return the layout of a saga's definition",
        [.choices(&["drawing"]).returns::<SagaDrawing>()];

    OPERATE_ON_SAGA: Post "/saga/v1/sagas/{id}/{operation}", Operator,
        "Resume, skip, compensate, forget or reload a saga; the body replaces variables",
        [
            .choices(&["forward", "skip", "compensate", "forget", "reload"])
            .query::<SagaOperationQuery>()
            .body::<Map<String, Value>>()
            .returns::<SagaId>()
        ];

    SIGNAL_SAGA: Post "/saga/v1/sagas/{id}/signals/{name}", Operator,
        "Send a signal with a JSON value to a saga, selected by its ID or business key",
        [.query::<SagaSignalQuery>().body::<Value>().returns::<SagaSignalReceipt>()];
}
