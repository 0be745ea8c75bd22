"""Each column type of the server, with the values that a careless copy would change."""

from typing import NamedTuple

from ..servers import MYSQL_PROGRAMS


class Column(NamedTuple):
    definition: str
    # SQL expressions. The sessions that write them have no strict mode, and use UTC.
    values: list[str]


def integer_columns() -> dict[str, Column]:
    columns = {}
    for name, bits in {"tinyint": 8, "smallint": 16, "mediumint": 24, "int": 32, "bigint": 64}.items():
        half = 2 ** (bits - 1)
        columns[f"a_{name}"] = Column(name, [str(value) for value in (-half, -1, 0, half - 1)])
        columns[f"an_unsigned_{name}"] = Column(f"{name} UNSIGNED", [str(value) for value in (0, half, 2 * half - 1)])
    return columns


def text(characters: str, encoding: str = "utf8mb4") -> str:
    codec = {"utf8mb4": "utf-8", "utf8mb3": "utf-8", "utf16": "utf-16-be"}.get(encoding, encoding)
    return f"_{encoding} X'{characters.encode(codec).hex()}'"


def geometries(*shapes: str) -> list[str]:
    return [f"ST_GeomFromText('{shape}')" for shape in shapes]


ALL_BYTES = f"X'{bytes(range(256)).hex()}'"
# A quote, a backslash, zeros, invalid UTF-8, and a GBK character whose second byte is a backslash.
SHORT_BYTES = ["X''", "X'27'", "X'5c'", "X'5c27'", "X'00'", "X'0000'", "X'6120'", "X'fffe80'", "X'bf5c27'", "X'0a0d1a22'"]
STRINGS = [text(value) for value in ("", " ", "a", "A", "a  ", "it's", "\\", "\\'", "\0", "NULL", "é", "e\u0301", "😀𠀀", "?", "%_")]
LATIN1 = [text("déjà ", "latin1"), "_latin1 X'80818d8f909dff'", "_latin1 X'c3a9'", "''"]
# The last value has no counterpart in Unicode.
GBK = [text("数据库 ", "gbk"), "_gbk X'bf5c'", "_gbk X'bf5c27'", "_gbk X'a140'"]
DATES = ["'0000-00-00'", "'0001-01-01'", "'2026-00-00'", "'2026-02-31'", "'9999-12-31'"]
DATETIMES = ["'0000-00-00 00:00:00'", "'1000-01-01 00:00:00.000001'", "'2026-03-29 02:30:00'", "'9999-12-31 23:59:59.499999'", "'2026-02-30'"]
# The last two have the same local time in the servers' time zone.
TIMESTAMPS = ["'0000-00-00 00:00:00'", "'1970-01-01 00:00:01'", "'2038-01-19 03:14:07.499'", "'2026-10-25 00:30:00'", "'2026-10-25 01:30:00'"]
TIMES = ["'-838:59:59'", "'838:59:59'", "'00:00:00'", "'-00:00:00.000001'", "'-00:00:01.5'", "'24:00:00.123456'"]
DOCUMENTS = [
    "'null'", "'[]'", "'\"\"'", "'1.0'", "'[18446744073709551615, -9223372036854775808]'", "'[0.1, 1e308, -0.0, 5e-324, 0.30000000000000004]'",
    """'{"b": 1,  "a": {"é😀": [true, null, "it''s"]}}'""", "JSON_ARRAY(CONCAT('\"', CHAR(92 USING utf8mb4)))", "JSON_ARRAY(REPEAT('x', 70000))",
]
MANY_MEMBERS = ", ".join(f"'m{number}'" for number in range(64))
POLYGON = "((0 0, 9 0, 9 9, 0 0))"

EVERY_TYPE = integer_columns() | {
    "a_zerofill": Column("INT(8) ZEROFILL", ["0", "10", "4294967295"]),
    "a_zerofill_decimal": Column("DECIMAL(8, 2) ZEROFILL", ["0", "8.09"]),
    "a_boolean": Column("BOOLEAN", ["TRUE", "FALSE", "2"]),
    "a_float": Column("FLOAT", ["1.0000001e0", "16777215", "3.4028234e38", "1.17549435e-38", "1e-45", "-0e0", "-1e-60", "0.1"]),
    "a_short_float": Column("FLOAT(7, 3)", ["9999.999", "-0.001", "1.1"]),
    "a_double": Column("DOUBLE", ["0.30000000000000004e0", "1.7976931348623157e308", "5e-324", "-0e0", "-1e-300 * 1e-300", "9007199254740993"]),
    "a_short_double": Column("DOUBLE(20, 4)", ["123456789012.3456", "-0.0001"]),
    "a_decimal": Column("DECIMAL(65, 30)", [f"{'9' * 35}.{'9' * 30}", f"-{'9' * 35}.{'9' * 30}", f"-0.{'0' * 29}1", "0"]),
    "a_bit": Column("BIT(1)", ["0", "1"]),
    "some_bits": Column("BIT(13)", ["0", "39", "92", "8191"]),
    "all_bits": Column("BIT(64)", ["0", "9223372036854775808", "18446744073709551615"]),
    # An invalid member is stored with the index 0, which looks like the empty member.
    "an_enum": Column("ENUM('2', '1', '', 'it''s', 'é')", ["1", "2", "3", "4", "5", "'invalid'"]),
    "a_set": Column("SET('2', '1', 'c')", ["0", "1", "2", "7"]),
    "a_full_set": Column(f"SET({MANY_MEMBERS})", ["''", "'m63'", "'m0,m62,m63'"]),
    "a_year": Column("YEAR", ["0", "1901", "2000", "2155"]),
    "a_date": Column("DATE", DATES),
    "a_datetime": Column("DATETIME", DATETIMES),
    "a_precise_datetime": Column("DATETIME(6)", DATETIMES),
    "a_timestamp": Column("TIMESTAMP NULL", TIMESTAMPS),
    "a_precise_timestamp": Column("TIMESTAMP(6) NULL", TIMESTAMPS),
    "a_time": Column("TIME", TIMES),
    "a_precise_time": Column("TIME(6)", TIMES),
    "a_char": Column("CHAR(100)", STRINGS),
    "a_varchar": Column("VARCHAR(300) DEFAULT 'default'", STRINGS),
    "a_latin1": Column("VARCHAR(20) CHARACTER SET latin1", LATIN1),
    "a_gbk": Column("VARCHAR(20) CHARACTER SET gbk", GBK),
    "a_gbk_text": Column("TEXT CHARACTER SET gbk", GBK),
    "a_utf8mb3": Column("CHAR(5) CHARACTER SET utf8mb3", [text("数é", "utf8mb3")]),
    "a_utf16": Column("VARCHAR(20) CHARACTER SET utf16", [text("a'😀 ", "utf16"), "''"]),
    "a_tinytext": Column("TINYTEXT", STRINGS),
    "a_text": Column("TEXT", STRINGS),
    "a_mediumtext": Column("MEDIUMTEXT", [*STRINGS, "REPEAT('é''', 25000)"]),
    "a_longtext": Column("LONGTEXT", STRINGS),
    "a_binary": Column("BINARY(6)", SHORT_BYTES),
    "a_varbinary": Column("VARBINARY(300)", [*SHORT_BYTES, ALL_BYTES]),
    "a_tinyblob": Column("TINYBLOB", SHORT_BYTES),
    "a_blob": Column("BLOB", [*SHORT_BYTES, ALL_BYTES]),
    "a_mediumblob": Column("MEDIUMBLOB", [*SHORT_BYTES, f"REPEAT({ALL_BYTES}, 300)"]),
    "a_longblob": Column("LONGBLOB", SHORT_BYTES),
    "a_json": Column("JSON", DOCUMENTS),
    "a_geometry": Column("GEOMETRY", [*geometries("POINT(0.1 -1e300)", f"POLYGON{POLYGON}"), "ST_GeomFromText('POINT(10 20)', 4326)"]),
    "a_point": Column("POINT", geometries("POINT(0.30000000000000004 0)")),
    "a_linestring": Column("LINESTRING", geometries("LINESTRING(0 0, 1 1)")),
    "a_polygon": Column("POLYGON", geometries(f"POLYGON{POLYGON}")),
    "a_multipoint": Column("MULTIPOINT", geometries("MULTIPOINT(0 0, 1 1)")),
    "a_multilinestring": Column("MULTILINESTRING", geometries("MULTILINESTRING((0 0, 1 1))")),
    "a_multipolygon": Column("MULTIPOLYGON", geometries(f"MULTIPOLYGON({POLYGON})")),
    "a_collection": Column("GEOMETRYCOLLECTION", geometries("GEOMETRYCOLLECTION(POINT(1 2))")),
    "an_invisible": Column("INT DEFAULT 5 INVISIBLE", ["1", "2"]),
}
if not MYSQL_PROGRAMS:
    EVERY_TYPE |= {
        "a_uuid": Column("UUID", ["'00000000-0000-0000-0000-000000000000'", "'123e4567-e89b-12d3-a456-426655440000'"]),
        "an_inet4": Column("INET4", ["'0.0.0.0'", "'1.2.3.4'"]),
        # The last value has as many characters as an address has bytes.
        "an_inet6": Column("INET6", ["'::'", "'::ffff:1.2.3.4'", "'2001:db8::ff:123'"]),
    }
