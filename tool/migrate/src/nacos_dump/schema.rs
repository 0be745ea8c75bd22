//! The tables of Nacos 1.x to 3.x.
//!
//! Source: alibaba/nacos:distribution/conf/mysql-schema.sql, which was `nacos-mysql.sql` in 1.x

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Table {
    Configs,
    Tags,
    History,
    Betas,
    TaggedReleases,
    /// Replaces `Betas` and `TaggedReleases` from release 2.5 on.
    Grays,
    Namespaces,
    Users,
    Roles,
    Permissions,
    Aggregations,
    GroupCapacities,
    NamespaceCapacities,
}

/// The name of each table, the number of its columns in Nacos 1.x, and its columns in Nacos 3.0.
/// Later releases have only appended columns.
const DEFINITIONS: [(Table, &str, usize, &str); 13] = [
    (
        Table::Configs,
        "config_info",
        16,
        "id data_id group_id content md5 gmt_create gmt_modified src_user src_ip app_name tenant_id \
         c_desc c_use effect type c_schema encrypted_data_key",
    ),
    (
        Table::Tags,
        "config_tags_relation",
        7,
        "id tag_name tag_type data_id group_id tenant_id nid",
    ),
    (
        Table::History,
        "his_config_info",
        13,
        "id nid data_id group_id app_name content md5 gmt_create gmt_modified src_user src_ip \
         op_type tenant_id encrypted_data_key publish_type gray_name ext_info",
    ),
    (
        Table::Betas,
        "config_info_beta",
        12,
        "id data_id group_id app_name content beta_ips md5 gmt_create gmt_modified src_user src_ip \
         tenant_id encrypted_data_key",
    ),
    (
        Table::TaggedReleases,
        "config_info_tag",
        12,
        "id data_id group_id tenant_id tag_id app_name content md5 gmt_create gmt_modified src_user \
         src_ip",
    ),
    (
        Table::Grays,
        "config_info_gray",
        14,
        "id data_id group_id content md5 src_user src_ip gmt_create gmt_modified app_name tenant_id \
         gray_name gray_rule encrypted_data_key",
    ),
    (
        Table::Namespaces,
        "tenant_info",
        8,
        "id kp tenant_id tenant_name tenant_desc create_source gmt_create gmt_modified",
    ),
    (Table::Users, "users", 3, "username password enabled"),
    (Table::Roles, "roles", 2, "username role"),
    (Table::Permissions, "permissions", 3, "role resource action"),
    (
        Table::Aggregations,
        "config_info_aggr",
        8,
        "id data_id group_id datum_id content gmt_modified app_name tenant_id",
    ),
    (
        Table::GroupCapacities,
        "group_capacity",
        10,
        "id group_id quota usage max_size max_aggr_count max_aggr_size max_history_count gmt_create \
         gmt_modified",
    ),
    (
        Table::NamespaceCapacities,
        "tenant_capacity",
        10,
        "id tenant_id quota usage max_size max_aggr_count max_aggr_size max_history_count gmt_create \
         gmt_modified",
    ),
];

impl Table {
    pub(super) fn from_name(name: &str) -> Option<Self> {
        let definition = DEFINITIONS.iter().find(|definition| definition.1 == name);
        Some(definition?.0)
    }

    pub(super) fn name(self) -> &'static str {
        DEFINITIONS[self as usize].1
    }

    /// Returns the columns that a release of Nacos has, if one has `count` of them.
    pub(super) fn standard_columns(self, count: usize) -> Option<Vec<String>> {
        let (_, _, count_min, names) = DEFINITIONS[self as usize];
        let columns = Vec::from_iter(names.split(' ').take(count).map(str::to_owned));
        (count >= count_min && columns.len() == count).then_some(columns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definitions_are_in_the_order_of_the_variants() {
        for (table, name, count_min, _) in DEFINITIONS {
            assert_eq!((table.name(), Table::from_name(name)), (name, Some(table)));
            assert!(table.standard_columns(count_min).is_some());
        }
    }
}
