//! The routes of application instances, drains, lanes and zone affinity.

#[cfg(test)]
use crate::{Empty, VersionQuery, instances::*, lanes::*};

routes! {
    LIST_INSTANCES: Get "/instances", Viewer,
        "List the application instances with their connections",
        [.list().returns::<AppInstanceList>()];

    SHOW_INSTANCE: Get "/instances/{id}", Viewer,
        "Show an instance with its connections and its drain",
        [.returns::<AppInstance>()];

    DRAIN_INSTANCE: Post "/instances/{id}/drain", Register,
        "Stop sending work to an instance",
        [.query::<DrainQuery>().returns::<DrainStatus>()];

    UNDO_DRAIN: Delete "/instances/{id}/drain", Register,
        "Send work to a drained instance again",
        [.returns::<Empty>()];

    LIST_LANES: Get "/lanes", Viewer,
        "List the lanes",
        [.list().returns::<LaneList>()];

    CREATE_LANE: Post "/lanes", Operator,
        "Create a lane",
        [.query::<SaveLaneQuery>().body::<Lane>().returns::<Empty>()];

    SHOW_LANE: Get "/lanes/{name}", Viewer,
        "Show a lane's members, and compare its traffic with the base",
        [.returns::<LaneStatus>()];

    REPLACE_LANE: Put "/lanes/{name}", Operator,
        "Replace the definition of an active lane",
        [.query::<VersionQuery>().query::<SaveLaneQuery>().body::<Lane>().returns::<Empty>()];

    PROMOTE_LANE: Post "/lanes/{name}/promote", Operator,
        "Make a lane's members part of the base",
        [.returns::<Empty>()];

    ABORT_LANE: Post "/lanes/{name}/abort", Operator,
        "Stop all work of a lane's members",
        [.returns::<Empty>()];

    DELETE_LANE: Delete "/lanes/{name}", Operator,
        "Delete a lane",
        [.query::<DeleteLaneQuery>().returns::<Empty>()];

    SHOW_ZONE_AFFINITY: Get "/zone-affinity", Viewer,
        "Show whether subscribers prefer their own zone",
        [.returns::<ZoneAffinity>()];

    SET_ZONE_AFFINITY: Put "/zone-affinity", Operator,
        "Set whether subscribers prefer their own zone",
        [.body::<ZoneAffinity>().returns::<Empty>()];
}
