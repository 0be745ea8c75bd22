//! The routes of the trace store.

#[cfg(test)]
use crate::{Period, observe::*};

routes! {
    GET_STATUS: Get "/observe/v1/status", Viewer,
        "Show the status of the trace stores",
        [.returns::<ObserveStatus>()];

    LIST_SERVICE_CALLS: Get "/observe/v1/services", Viewer,
        "List services, the busiest first",
        [.bare_list().returns::<Vec<ServiceCalls>>()];

    FIND_TRACES: Get "/observe/v1/traces", Viewer,
        "Find traces, the newest first",
        [
            .query::<TraceQuery>()
            .query::<Period>()
            .bare_list()
            .without("contains")
            .returns::<Vec<TraceSummary>>()
        ];

    GET_TRACE: Get "/observe/v1/traces/{id}", Viewer,
        "Show a trace with its spans",
        [.returns::<Trace>()];

    LIST_OPERATIONS: Get "/observe/v1/operations", Viewer,
        "List the operations of the stored spans",
        [.query::<OperationQuery>().list().returns::<OperationList>()];

    LIST_DEPENDENCIES: Get "/observe/v1/dependencies", Viewer,
        "List the calls between services",
        [.query::<Period>().list().returns::<DependencyList>()];

    LIST_OPERATION_STATISTICS: Get "/observe/v1/statistics", Viewer,
        "List the calls, errors and durations of a service's operations",
        [.query::<StatisticsQuery>().query::<Period>().list().returns::<OperationStatisticsList>()];
}
