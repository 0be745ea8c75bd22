//! Advice on the settings that ShardingSphere's files do not have.

use super::{Generator, Rules, ShardedTable};

impl Rules {
    /// Returns advice for the tables that may behave differently from ShardingSphere by default. It
    /// is conditional, because the rules contain neither column types nor the JVM's time zone.
    pub fn suggestions(&self) -> Vec<String> {
        let mut suggestions = Vec::new();

        let hashed = self.table_names(|table| table.is_hashed() && table.has_exact_key.is_none());
        if !hashed.is_empty() {
            suggestions.push(format!(
                "{hashed}: if the shard key is a case-insensitive string, a lookup queries all shards. \
                 Set `exactShardingKey: true` on the table to query one, as ShardingSphere does"
            ));
        }

        let generated = self.table_names(|table| {
            let generator = table.key.as_ref().map(|key| key.generator);
            matches!(
                generator,
                Some(Generator::Snowflake {
                    offset_minutes: None,
                    ..
                })
            )
        });
        if !generated.is_empty() {
            suggestions.push(format!(
                "{generated}: if ShardingSphere generated SNOWFLAKE keys in a time zone east of UTC+8, \
                 set the generator's property `epoch-utc-offset`, so that the keys keep increasing"
            ));
        }
        suggestions
    }

    fn table_names(&self, predicate: fn(&ShardedTable) -> bool) -> String {
        let tables = self.tables.iter().filter(|table| predicate(table));
        tables
            .map(|table| &*table.name)
            .collect::<Vec<_>>()
            .join(", ")
    }
}
