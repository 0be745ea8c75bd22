//! Decimals and times as text and with serde, and the types that generated code uses.

use diwan::hessian::{
    BigDecimal, ConvertError, Instant, LocalDate, OrderedSet, Shared, SqlDate, SqlTimestamp, Value,
};

use crate::Result;

pub fn check() -> Result {
    let json = r#"["19.90","2024-02-29",86400000]"#;
    let values: (BigDecimal, LocalDate, SqlDate) = serde_json::from_str(json)?;
    assert_eq!(values.0, "19.90".parse()?);
    assert_eq!(values.1.to_string(), "2024-02-29");
    assert_eq!(values.2, SqlDate(86_400_000));
    assert_eq!(serde_json::to_string(&values)?, json);

    let error: Option<ConvertError> = "a lot".parse::<BigDecimal>().err();
    assert!(error.is_some());

    let timestamp = SqlTimestamp {
        unix_ms: 1_700_000_000_123,
        nanos: 456_789,
    };
    let instant = Instant::from(timestamp);
    assert_eq!(instant.to_string(), "2023-11-14T22:13:20.123456789Z");

    let numbers: OrderedSet<i32> = Value::from_typed(&OrderedSet(vec![3, 1, 2]))?.to_typed()?;
    assert_eq!(numbers.0, [3, 1, 2]);

    let owner = Shared::new("Müller".to_owned());
    let owners: Vec<Shared<String>> = vec![owner.clone(), owner.downgrade()];
    assert!(owners[0].ptr_eq(&owner) && owners[1].is_weak());
    assert_eq!(*owners[1].get().ok_or("the owner is gone")?, "Müller");
    Ok(())
}
