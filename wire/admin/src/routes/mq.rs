//! The routes of the message queue.

#[cfg(test)]
use crate::{Empty, Period, VersionQuery, mq::*};

routes! {
    LIST_TOPICS: Get "/mq/v1/topics", ReadSome(Queue),
        "List topics",
        [.query::<TopicQuery>().list().returns::<TopicList>()];

    GET_TOPIC: Get "/mq/v1/topics/{topic}", Read(Queue),
        "Show a topic with its queues",
        [.returns::<TopicDetails>()];

    PUT_TOPIC: Put "/mq/v1/topics/{topic}", Write(Queue),
        "Create or change a topic",
        [.query::<VersionQuery>().body::<PutTopic>().returns::<Empty>()];

    DELETE_TOPIC: Delete "/mq/v1/topics/{topic}", Write(Queue),
        "Delete a topic with its messages",
        [.returns::<Empty>()];

    TAIL_TOPIC: Get "/mq/v1/topics/{topic}/messages", Read(Queue),
        "Read messages without consuming them",
        [.query::<TailQuery>().returns::<Tail>()];

    SEND_MESSAGE: Post "/mq/v1/topics/{topic}/messages", Write(Queue),
        "Send a message",
        [.body::<SendMessage>().returns::<SentMessage>()];

    LIST_GROUPS: Get "/mq/v1/groups", ReadSome(Queue),
        "List consumer groups",
        [.query::<GroupQuery>().list().returns::<ConsumerGroupList>()];

    GET_GROUP: Get "/mq/v1/groups/{group}", Read(Queue),
        "Show a consumer group with its progress",
        [.returns::<ConsumerGroupDetails>()];

    PUT_GROUP: Put "/mq/v1/groups/{group}", Write(Queue),
        "Create or change a consumer group",
        [.query::<VersionQuery>().body::<PutGroup>().returns::<Empty>()];

    DELETE_GROUP: Delete "/mq/v1/groups/{group}", Write(Queue),
        "Delete a consumer group with its offsets",
        [.returns::<Empty>()];

    DELETE_SUBSCRIPTION: Delete "/mq/v1/groups/{group}/topics/{topic}", Write(Queue),
        "Delete the offsets of a group in one topic",
        [.returns::<Empty>()];

    PREVIEW_RESET: Get "/mq/v1/groups/{group}/reset", Read(Queue),
        "Preview a reset of the offsets of a group",
        [.query::<ResetOffsets>().returns::<NewOffsets>()];

    RESET_OFFSETS: Post "/mq/v1/groups/{group}/reset", Write(Queue),
        "Reset the offsets of a group",
        [.body::<ResetOffsets>().returns::<NewOffsets>()];

    LIST_DEAD_LETTERS: Get "/mq/v1/groups/{group}/dead", Read(Queue),
        "List the dead letters of a group",
        [.query::<BodyQuery>().list().returns::<DeadLetterList>()];

    REMOVE_DEAD_LETTERS: Post "/mq/v1/groups/{group}/dead/{action}", Write(Queue),
        "Resend or drop dead letters",
        [
            .choices(&["resend", "drop"])
            .body::<DeadLetterSelection>()
            .returns::<DeadLettersRemoved>()
        ];

    SEARCH_MESSAGES: Get "/mq/v1/messages", ReadSome(Queue),
        "Find messages, the newest first",
        [.query::<MessageQuery>().query::<Period>().query::<BodyQuery>().returns::<MessageList>()];

    LIST_DELAYED_MESSAGES: Get "/mq/v1/delayed", ReadSome(Queue),
        "List messages that wait for their delivery time",
        [.list().returns::<DelayedList>()];

    GET_MESSAGE: Get "/mq/v1/messages/{id}", ReadSome(Queue),
        "Show a message by its unique ID or offset ID",
        [.returns::<Message>()];

    ADOPT_OBJECTS: Post "/mq/v1/tier/adopt", Admin,
        "Take ownership of the objects in the tier",
        [.body::<crate::mq::AdoptObjects>().returns::<crate::mq::AdoptedObjects>()];

    LIST_HALF_MESSAGES: Get "/mq/v1/transactions", ReadSome(Queue),
        "List messages whose transaction is undecided",
        [.query::<HalfMessageQuery>().list().returns::<HalfMessageList>()];
}
