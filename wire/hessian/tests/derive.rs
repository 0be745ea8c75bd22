//! Tests of `#[derive(Hessian)]`: names, field order, defaults, enums, inheritance, identity and
//! exceptions.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use diwan_wire_hessian::{
    BigInteger, Bytes, Date, Decode, Decoder, Dialect, Encode, Encoder, Error, Hessian, JavaArray,
    JavaMap, JavaType, Limits, Shared, StackFrame, Throwable, Value, ZoneId, ZoneOffset,
};

const BOTH_DIALECTS: [Dialect; 2] = [Dialect::Draft, Dialect::Final];

fn encode_to_bytes(dialect: Dialect, value: &impl Encode) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut Encoder::new(dialect, &mut bytes));
    bytes
}

fn decode_exact<'de, T: Decode<'de>>(dialect: Dialect, bytes: &'de [u8]) -> Result<T, Error> {
    let mut d = Decoder::with(bytes, Some(dialect), Limits::default());
    let value = T::decode(&mut d)?;
    assert!(d.is_empty(), "bytes left");
    Ok(value)
}

fn describe_bytes(bytes: &[u8], dialect: Dialect) -> String {
    decode_exact::<Value<'_>>(dialect, bytes)
        .expect("a value")
        .describe()
}

#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.x.Item")]
struct Item {
    tags: Vec<String>,
    item_id: i64,
    #[hessian(rename = "URL")]
    url: Option<String>,
    #[hessian(skip)]
    cached: u32,
    weight: f32,
    r#type: char,
}

fn sample_item() -> Item {
    Item {
        tags: vec!["a".into()],
        item_id: 7,
        url: None,
        cached: 0,
        weight: 0.5,
        r#type: 'x',
    }
}

/// Names are camel case unless renamed. Primitive and `java.lang` fields come first, as in Java.
#[test]
fn fields_are_encoded_by_name_in_java_order() {
    for dialect in BOTH_DIALECTS {
        let bytes = encode_to_bytes(dialect, &sample_item());
        let text = r#"O"com.x.Item"{"itemId"=l7,"URL"=N,"weight"=d3fe0000000000000,"type"="x","tags"=L["a"]}"#;
        assert_eq!(describe_bytes(&bytes, dialect), text);
        assert_eq!(decode_exact::<Item>(dialect, &bytes), Ok(sample_item()));
    }
}

/// Fields may arrive in any order. Unknown fields are skipped, missing ones get defaults, and null
/// is zero.
#[test]
fn unknown_fields_are_skipped_and_missing_fields_get_defaults() {
    let sent = Value::object(
        "com.x.Item",
        [
            (
                "unknown",
                Value::list(
                    None,
                    [Value::object("com.x.Unknown", [("a", Value::int(1))])],
                ),
            ),
            ("weight", Value::null()),
            (
                "tags",
                Value::list(
                    Some("java.util.LinkedList"),
                    [Value::str("a"), Value::null()],
                ),
            ),
            ("itemId", Value::int(7)),
        ],
    );

    for dialect in BOTH_DIALECTS {
        let expected = Item {
            tags: vec!["a".into(), String::new()],
            weight: 0.0,
            r#type: '\0',
            ..sample_item()
        };
        assert_eq!(
            decode_exact::<Item>(dialect, &encode_to_bytes(dialect, &sent)),
            Ok(expected)
        );
    }

    // Another class is rejected, and null needs an `Option`.
    let other_object = Value::object("com.x.Other", []);
    let error = decode_exact::<Item>(
        Dialect::Draft,
        &encode_to_bytes(Dialect::Draft, &other_object),
    );
    assert!(
        matches!(
            error,
            Err(Error::Class {
                expected: "com.x.Item",
                ..
            })
        ),
        "{error:?}"
    );

    assert!(matches!(
        decode_exact::<Item>(Dialect::Draft, b"N"),
        Err(Error::Null {
            expected: "com.x.Item",
            offset: 0
        })
    ));
    assert_eq!(decode_exact::<Option<Item>>(Dialect::Draft, b"N"), Ok(None));
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Strict")]
struct Strict {
    item: Item,
    part: Part,
    #[hessian(default)]
    count: Count,
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Part")]
struct Part {
    id: i32,
}

#[derive(Clone, Debug, PartialEq)]
struct Count(i32);

impl Default for Count {
    fn default() -> Self {
        Count(42)
    }
}

impl Encode for Count {
    fn encode(&self, e: &mut Encoder<'_>) {
        e.int(self.0);
    }
}

impl<'de> Decode<'de> for Count {
    fn decode(d: &mut Decoder<'de>) -> Result<Self, Error> {
        d.int().map(Count)
    }
}

/// A missing field uses `Default` if its type has one, and is otherwise an error that names the
/// field.
#[test]
fn missing_field_without_a_default_is_an_error() {
    let part = Value::object("com.x.Part", [("id", Value::int(1))]);
    let bytes = encode_to_bytes(
        Dialect::Final,
        &Value::object("com.x.Strict", [("part", part)]),
    );
    let expected = Strict {
        item: Item::default(),
        part: Part { id: 1 },
        count: Count(42),
    };
    assert_eq!(decode_exact::<Strict>(Dialect::Final, &bytes), Ok(expected));

    let bytes = encode_to_bytes(Dialect::Final, &Value::object("com.x.Strict", []));
    let error = decode_exact::<Strict>(Dialect::Final, &bytes);
    assert!(
        matches!(
            error,
            Err(Error::Missing {
                class: "com.x.Strict",
                field: "part",
                ..
            })
        ),
        "{error:?}"
    );
}

#[derive(Clone, Copy, Debug, PartialEq, Hessian)]
#[hessian(class = "hessian.Main$Color")]
enum Color {
    Red,
    Green,
    Blue,
    DarkRed,
    #[hessian(rename = "off_white")]
    OffWhite,
}

#[test]
fn unit_enums_round_trip_as_java_enum_constants() {
    // `enum/blue.bin` of the conformance collection.
    let blue = b"C\x12hessian.Main$Color\x91\x04name\x60\x04BLUE";
    assert_eq!(decode_exact::<Color>(Dialect::Final, blue), Ok(Color::Blue));
    assert_eq!(encode_to_bytes(Dialect::Final, &Color::Blue), blue);

    for dialect in BOTH_DIALECTS {
        let colors = vec![
            Color::Red,
            Color::Green,
            Color::Blue,
            Color::DarkRed,
            Color::OffWhite,
            Color::Red,
        ];
        let bytes = encode_to_bytes(dialect, &colors);
        assert!(
            describe_bytes(&bytes, dialect)
                .contains(r#"{"name"="DARK_RED"},O"hessian.Main$Color"{"name"="off_white"}"#)
        );
        assert_eq!(decode_exact::<Vec<Color>>(dialect, &bytes), Ok(colors));

        // An enum constant with a body has its own Java class.
        let body = Value::object("hessian.Main$Color$1", [("name", Value::str("RED"))]);
        assert_eq!(
            decode_exact::<Color>(dialect, &encode_to_bytes(dialect, &body)),
            Ok(Color::Red)
        );

        let unknown = Value::object("hessian.Main$Color", [("name", Value::str("PINK"))]);
        let error = decode_exact::<Color>(dialect, &encode_to_bytes(dialect, &unknown));
        assert!(
            matches!(&error, Err(Error::Invalid { text, .. }) if **text == *"PINK"),
            "{error:?}"
        );

        // A constant used twice in Java is one object.
        let mut b = diwan_wire_hessian::Builder::new();
        let name = b.str("RED");
        let red = b.object("hessian.Main$Color", &[("name", name)]);
        let list = b.list(None, &[red, red]);
        let bytes = encode_to_bytes(dialect, &b.finish(list));
        assert_eq!(
            decode_exact::<Vec<Color>>(dialect, &bytes),
            Ok(vec![Color::Red, Color::Red])
        );
    }
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Circle")]
struct Circle {
    radius: f64,
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Square")]
struct Square {
    side: i32,
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Shape")]
enum Shape {
    Circle(Circle),
    Square(Box<Square>),
    Color(Color),
}

#[derive(Clone, Debug, PartialEq, Hessian)]
enum Anything {
    Shape(Shape),
    #[hessian(other)]
    Other(Value<'static>),
}

/// The class name selects the variant, including after a class definition or through a back
/// reference.
#[test]
fn class_name_selects_the_enum_variant() {
    let circle = Shape::Circle(Circle { radius: 1.5 });
    let square = Shape::Square(Box::new(Square { side: 2 }));
    for dialect in BOTH_DIALECTS {
        let shapes = vec![
            circle.clone(),
            square.clone(),
            circle.clone(),
            Shape::Color(Color::Red),
        ];
        assert_eq!(
            decode_exact::<Vec<Shape>>(dialect, &encode_to_bytes(dialect, &shapes)),
            Ok(shapes)
        );

        // The second item is a back reference.
        let mut b = diwan_wire_hessian::Builder::new();
        let side = b.int(2);
        let object = b.object("com.x.Square", &[("side", side)]);
        let list = b.list(None, &[object, object]);
        let bytes = encode_to_bytes(dialect, &b.finish(list));
        assert_eq!(
            decode_exact::<Vec<Shape>>(dialect, &bytes),
            Ok(vec![square.clone(), square.clone()])
        );

        // An unknown class is rejected, unless the enum has a fallback variant.
        let unknown = encode_to_bytes(dialect, &Value::object("com.x.Hexagon", []));
        let error = decode_exact::<Shape>(dialect, &unknown);
        assert!(
            matches!(&error, Err(Error::Class { expected: "com.x.Shape", found, .. }) if **found == *"com.x.Hexagon")
        );
        assert!(matches!(
            decode_exact::<Anything>(dialect, &unknown),
            Ok(Anything::Other(_))
        ));
        assert_eq!(
            decode_exact::<Anything>(dialect, b"\x91"),
            Ok(Anything::Other(Value::int(1)))
        );
        assert_eq!(
            decode_exact::<Anything>(dialect, &encode_to_bytes(dialect, &circle)),
            Ok(Anything::Shape(circle.clone()))
        );
    }
}

#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.x.Entity")]
struct Entity {
    created: Date,
    id: i64,
    note: String,
}

#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.x.User")]
struct User {
    #[hessian(extends)]
    base: Entity,
    roles: Vec<String>,
    name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.x.Admin")]
struct Admin {
    level: i32,
    #[hessian(extends)]
    user: User,
    note: String,
}

/// Java writes the primitive fields of all levels first, and subclass fields before inherited ones
/// (`JavaSerializer.introspect`).
#[test]
fn superclasses_are_flattened() {
    let admin = Admin {
        level: 3,
        note: "own".into(),
        user: User {
            roles: vec!["r".into()],
            name: "n".into(),
            base: Entity {
                created: Date(5),
                id: 9,
                note: "inherited".into(),
            },
        },
    };

    for dialect in BOTH_DIALECTS {
        let bytes = encode_to_bytes(dialect, &admin);
        let text = concat!(
            r#"O"com.x.Admin"{"level"=i3,"note"="own","name"="n","id"=l9,"note"="inherited","#,
            r#""roles"=L["r"],"created"=t5}"#
        );
        assert_eq!(describe_bytes(&bytes, dialect), text);
        assert_eq!(decode_exact::<Admin>(dialect, &bytes), Ok(admin.clone()));
    }
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Page")]
struct Page<T> {
    total: i32,
    items: Vec<T>,
}

#[derive(Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Borrowed")]
struct Borrowed<'a> {
    name: Cow<'a, str>,
    body: Cow<'a, [u8]>,
}

#[test]
fn generic_and_borrowing_structs_round_trip() {
    for dialect in BOTH_DIALECTS {
        let page = Page {
            total: 1,
            items: vec![sample_item()],
        };
        assert_eq!(
            decode_exact::<Page<Item>>(dialect, &encode_to_bytes(dialect, &page)),
            Ok(page)
        );

        let bytes = encode_to_bytes(
            dialect,
            &Borrowed {
                name: "name".into(),
                body: vec![1, 2].into(),
            },
        );
        let decoded: Borrowed<'_> = decode_exact(dialect, &bytes).expect("the same");
        assert!(matches!(
            decoded,
            Borrowed {
                name: Cow::Borrowed("name"),
                body: Cow::Borrowed([1, 2])
            }
        ));
    }
}

#[derive(Debug, Default, Hessian)]
#[hessian(class = "com.x.Tree")]
struct Tree {
    name: String,
    parent: Option<Shared<Tree>>,
    left: Option<Shared<Tree>>,
    right: Option<Shared<Tree>>,
}

/// An object referenced by two fields stays one object, and a child's parent reference becomes
/// weak.
#[test]
fn shared_objects_keep_their_identity() {
    for dialect in BOTH_DIALECTS {
        // The leaf has two parents, and `left` refers back to the root.
        let leaf = Shared::new(Tree {
            name: "leaf".into(),
            ..Tree::default()
        });
        let root = Shared::new_cyclic(|root| Tree {
            name: "root".into(),
            parent: None,
            left: Some(Shared::new(Tree {
                name: "left".into(),
                parent: Some(root),
                left: Some(leaf.clone()),
                right: None,
            })),
            right: Some(leaf),
        });
        let bytes = encode_to_bytes(dialect, &root);
        let text = concat!(
            r#"O"com.x.Tree"{"name"="root","parent"=N,"left"=O"com.x.Tree"{"name"="left","parent"=@0,"#,
            r#""left"=O"com.x.Tree"{"name"="leaf","parent"=N,"left"=N,"right"=N},"right"=N},"right"=@2}"#
        );
        assert_eq!(describe_bytes(&bytes, dialect), text);

        let decoded: Shared<Tree> = decode_exact(dialect, &bytes).expect("a tree");
        assert_eq!(encode_to_bytes(dialect, &decoded), bytes);
        let tree = decoded.get().expect("finished");
        let left = tree.left.as_ref().expect("a left").get().expect("finished");
        assert!(
            left.left
                .as_ref()
                .expect("a leaf")
                .ptr_eq(tree.right.as_ref().expect("a right"))
        );
        let parent = left.parent.as_ref().expect("a parent");
        assert!(parent.ptr_eq(&decoded) && parent.is_weak());
        drop((decoded, tree));
        assert!(parent.get().is_none(), "nothing keeps the cycle alive");
    }
}

/// A new value that reuses the address of a dropped one must not be encoded as a back reference.
#[test]
fn reused_address_is_not_encoded_as_a_back_reference() {
    let mut bytes = Vec::new();
    let mut e = Encoder::new(Dialect::Final, &mut bytes);
    e.list_begin(None, 50);
    for index in 0..50 {
        Shared::new(vec![index]).encode(&mut e);
    }
    e.list_end();

    let decoded: Vec<Vec<i32>> = decode_exact(Dialect::Final, &bytes).expect("lists");
    assert_eq!(
        decoded,
        (0..50).map(|index| vec![index]).collect::<Vec<_>>()
    );

    // Strings have no reference number, so the second occurrence is written in full.
    let text = Shared::new("text".to_string());
    assert_eq!(
        encode_to_bytes(Dialect::Final, &vec![text.clone(), text]),
        b"\x7a\x04text\x04text"
    );
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.OrderException", throwable)]
struct OrderException {
    code: i32,
    #[hessian(message)]
    message: String,
    order_ids: Vec<i64>,
    #[hessian(cause)]
    cause: Option<Box<Throwable>>,
    #[hessian(stack)]
    stack: Vec<StackFrame>,
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.Plain", throwable)]
struct Plain {}

impl fmt::Display for Plain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("plain text")
    }
}

#[test]
fn derived_exceptions_round_trip_as_java_throwables() {
    let frame = StackFrame {
        declaring_class: "com.x.Main".into(),
        method_name: "run".into(),
        file_name: Some("Main.java".into()),
        line_number: 12,
    };
    let exception = OrderException {
        code: 4,
        message: "no stock".into(),
        order_ids: vec![1, 2],
        cause: Some(Box::new(Throwable::new("java.io.IOException", "disk"))),
        stack: vec![frame.clone()],
    };

    for dialect in BOTH_DIALECTS {
        let bytes = encode_to_bytes(dialect, &exception);
        let text = concat!(
            r#"O"com.x.OrderException"{"code"=i4,"detailMessage"="no stock","#,
            r#""cause"=O"java.io.IOException"{"detailMessage"="disk","cause"=@1,"#,
            r#""stackTrace"=L"[java.lang.StackTraceElement"[],"suppressedExceptions"=L[]},"#,
            r#""orderIds"=L[l1,l2],"stackTrace"=L"[java.lang.StackTraceElement"[O"java.lang.StackTraceElement""#,
            r#"{"declaringClass"="com.x.Main","methodName"="run","fileName"="Main.java","lineNumber"=i12}],"#,
            r#""suppressedExceptions"=L[]}"#
        );
        assert_eq!(describe_bytes(&bytes, dialect), text);
        assert_eq!(
            decode_exact::<OrderException>(dialect, &bytes),
            Ok(exception.clone())
        );

        // The same bytes also decode as a generic `Throwable`.
        let throwable: Throwable = decode_exact(dialect, &bytes).expect("a throwable");
        assert_eq!(throwable.to_string(), "com.x.OrderException: no stock");
        assert_eq!(throwable.stack, std::slice::from_ref(&frame));
        assert_eq!(throwable.cause.as_deref(), exception.cause.as_deref());
        assert_eq!(throwable.fields[0], ("code".to_string(), Value::int(4)));
        assert_eq!(encode_to_bytes(dialect, &throwable), bytes);

        // Without a cause the field points to the exception itself.
        let bytes = encode_to_bytes(dialect, &Plain {});
        assert!(
            describe_bytes(&bytes, dialect)
                .starts_with(r#"O"com.x.Plain"{"detailMessage"="plain text","cause"=@0,"#)
        );
        assert_eq!(decode_exact::<Plain>(dialect, &bytes), Ok(Plain {}));
    }
}

#[test]
fn rust_types_report_their_java_type_names() {
    let cases: &[(Cow<'static, str>, &str)] = &[
        (i32::java_type(), "int"),
        (<Option<i32>>::java_type(), "java.lang.Integer"),
        (bool::java_boxed(), "java.lang.Boolean"),
        (String::java_type(), "java.lang.String"),
        (<Option<String>>::java_type(), "java.lang.String"),
        (<&str>::java_type(), "java.lang.String"),
        (<Vec<i32>>::java_type(), "java.util.List"),
        (<BTreeMap<String, i32>>::java_type(), "java.util.Map"),
        (Bytes::java_type(), "[B"),
        (<Vec<u8>>::java_type(), "[B"),
        (<JavaArray<String>>::java_type(), "[Ljava.lang.String;"),
        (<JavaArray<JavaArray<i64>>>::java_type(), "[[J"),
        (<JavaArray<Item>>::java_type(), "[Lcom.x.Item;"),
        (Item::java_type(), "com.x.Item"),
        (Color::java_type(), "hessian.Main$Color"),
        (Shape::java_type(), "com.x.Shape"),
        (Anything::java_type(), "java.lang.Object"),
        (Date::java_type(), "java.util.Date"),
        (BigInteger::java_type(), "java.math.BigInteger"),
        (<Value<'_>>::java_type(), "java.lang.Object"),
        (<Shared<Item>>::java_type(), "com.x.Item"),
        (<()>::java_type(), "void"),
    ];

    for (found, expected) in cases {
        assert_eq!(found, expected);
    }
}

/// Typed decoding follows a back reference and decodes its target again.
#[test]
fn back_references_into_skipped_fields_are_resolved() {
    #[derive(Debug, PartialEq, Hessian)]
    #[hessian(class = "com.x.Pair")]
    struct Pair {
        second: Vec<JavaMap<String, i32>>,
        third: JavaMap<String, i32>,
    }

    for dialect in BOTH_DIALECTS {
        let mut b = diwan_wire_hessian::Builder::new();
        let key = b.str("k");
        let value = b.int(1);
        let map = b.map(Some("java.util.TreeMap"), &[(key, value)]);
        let list = b.list(Some("java.util.LinkedList"), &[map, map]);
        // `Pair` has no field `first`, so it is skipped, but `second` and `third` refer into it.
        let pair = b.object(
            "com.x.Pair",
            &[("first", list), ("second", list), ("third", map)],
        );

        let bytes = encode_to_bytes(dialect, &b.finish(pair));
        let map = JavaMap(vec![("k".to_string(), 1)]);
        assert_eq!(
            decode_exact::<Pair>(dialect, &bytes),
            Ok(Pair {
                second: vec![map.clone(), map.clone()],
                third: map
            })
        );
    }
}

/// The second argument of a call is a list that contains the first. Identity is preserved when they
/// are decoded separately.
#[test]
fn values_read_one_by_one_keep_their_identity() {
    for dialect in BOTH_DIALECTS {
        let mut b = diwan_wire_hessian::Builder::new();
        let tag = b.object("com.x.Tag", &[]);
        let list = b.list(None, &[tag]);
        let pair = b.list(None, &[tag, list]);
        let pair = b.finish(pair);
        let mut bytes = Vec::new();
        let mut e = Encoder::new(dialect, &mut bytes);
        pair.items()
            .for_each(|item| pair.at(item).expect("an item").encode(&mut e));

        let mut d = Decoder::with(&bytes, Some(dialect), Limits::default());
        let first: Value<'_> = d.get().expect("a tag");
        let second: Value<'_> = d.get().expect("a list");
        assert!(second.items().next().expect("an item").ptr_eq(first.root()));
        let mut reencoded = Vec::new();
        let mut e = Encoder::new(dialect, &mut reencoded);
        first.encode(&mut e);
        second.encode(&mut e);
        assert_eq!(reencoded, bytes);
    }
}

#[test]
fn values_are_send_and_encode_is_object_safe() {
    fn assert_send_sync_clone<T: Send + Sync + Clone>() {}
    assert_send_sync_clone::<Value<'static>>();
    assert_send_sync_clone::<Shared<Tree>>();
    assert_send_sync_clone::<Throwable>();

    fn assert_send<T: Send>() {}
    assert_send::<Encoder<'_>>();
    assert_send::<Decoder<'_>>();

    // `Encode` is object safe, so call arguments can be a list of trait objects.
    let arguments: Vec<Box<dyn Encode>> = vec![Box::new(1), Box::new("a"), Box::new(sample_item())];
    let mut bytes = Vec::new();
    let mut e = Encoder::new(Dialect::Final, &mut bytes);
    arguments
        .iter()
        .for_each(|argument| argument.encode(&mut e));
    assert!(bytes.starts_with(b"\x91\x01aC"));
}

/// As in Java, a map that is untyped or has the right class decodes as an object, with its keys as
/// field names.
#[test]
fn map_decodes_as_an_object_with_keys_as_field_names() {
    for dialect in BOTH_DIALECTS {
        // The root holds a list of three typed maps, an untyped map, and a list with a map of
        // another class.
        let mut b = diwan_wire_hessian::Builder::new();
        let radius = (b.str("radius"), b.double(1.5));
        let unknown = (b.int(7), b.str("no field"));
        let circle = b.map(Some("com.x.Circle"), &[unknown, radius]);
        let untyped = b.map(None, &[radius]);
        let other_class_map = b.map(Some("com.x.Pan"), &[radius]);
        let list = b.list(None, &[circle, circle, circle]);
        let other_list = b.list(None, &[other_class_map]);
        let root = b.list(None, &[list, untyped, other_list]);
        let root = b.finish(root);

        // Encodes the item that these indexes lead to.
        let encode_item = |path: &[usize]| {
            let node = path.iter().fold(root.root(), |node, &index| {
                node.items().nth(index).expect("an item")
            });
            encode_to_bytes(dialect, &root.at(node).expect("a node"))
        };

        let circle = Circle { radius: 1.5 };
        assert_eq!(
            decode_exact::<Circle>(dialect, &encode_item(&[0, 0])),
            Ok(circle.clone())
        );
        assert_eq!(
            decode_exact::<Circle>(dialect, &encode_item(&[1])),
            Ok(circle.clone())
        );
        // The second and third items are back references, so the type name is not repeated.
        assert_eq!(
            decode_exact::<Vec<Circle>>(dialect, &encode_item(&[0])),
            Ok(vec![circle.clone(); 3])
        );
        assert_eq!(
            decode_exact::<Vec<Shape>>(dialect, &encode_item(&[0])),
            Ok(vec![Shape::Circle(circle.clone()); 3])
        );

        let shared =
            decode_exact::<Vec<Shared<Circle>>>(dialect, &encode_item(&[0])).expect("circles");
        assert!(Shared::ptr_eq(&shared[0], &shared[2]));

        let result = decode_exact::<Vec<Circle>>(dialect, &encode_item(&[2]));
        assert!(
            matches!(&result, Err(Error::Class { found, .. }) if &**found == "com.x.Pan"),
            "{result:?}"
        );
        let result = decode_exact::<Vec<Shape>>(dialect, &encode_item(&[2]));
        assert!(
            matches!(&result, Err(Error::Class { found, .. }) if &**found == "com.x.Pan"),
            "{result:?}"
        );
    }
}

/// Java serializes a value by its runtime class, which may be a subclass of the declared type.
#[test]
fn subclasses_decode_as_the_declared_type() {
    /// Encodes an object in the draft dialect, with fields whose values are already encoded.
    fn encode_draft_object(class: &str, fields: &[(&str, &[u8])]) -> Vec<u8> {
        let mut bytes = vec![b'O', 0x90 + class.len() as u8];
        bytes.extend(class.bytes());
        bytes.push(0x90 + fields.len() as u8);
        for (name, _) in fields {
            bytes.push(name.len() as u8);
            bytes.extend(name.bytes());
        }
        bytes.extend([b'o', 0x90]);
        fields.iter().for_each(|(_, value)| bytes.extend(*value));
        bytes
    }

    // The subclasses of `java.util.Date` are objects with a date in their field `value`.
    let date = encode_to_bytes(Dialect::Draft, &Date(1_600_000_000_123));
    for class in ["java.sql.Timestamp", "java.sql.Date", "java.sql.Time"] {
        let bytes = encode_draft_object(class, &[("value", &date)]);
        assert_eq!(
            decode_exact(Dialect::Draft, &bytes),
            Ok(Date(1_600_000_000_123))
        );
        assert_eq!(
            decode_exact(Dialect::Draft, &bytes),
            Ok(Some(Date(1_600_000_000_123)))
        );
        // A list with the date, a back reference to it, and another object of the already defined
        // class.
        let mut list = vec![b'V', 0x6e, 3];
        list.extend(&bytes);
        list.extend([b'J', 1, b'o', 0x90]);
        list.extend(&date);
        list.push(b'z');
        assert_eq!(
            decode_exact(Dialect::Draft, &list),
            Ok(vec![Date(1_600_000_000_123); 3])
        );
    }

    // Bytes recorded from SOFARPC's client.
    let recorded = b"O\xa2java.sql.Timestamp\x91\x05valueo\x90d\x00\x00\x01\x74\x87\x6e\x80\x7b";
    assert_eq!(
        decode_exact(Dialect::Draft, recorded),
        Ok(Date(1_600_000_000_123))
    );

    let other_object = encode_draft_object("com.x.Item", &[("url", b"N")]);
    let error = decode_exact::<Date>(Dialect::Draft, &other_object)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("expected java.util.Date, found class com.x.Item"),
        "{error}"
    );
    let error = decode_exact::<Date>(Dialect::Draft, b"\x01a").unwrap_err();
    assert!(error.to_string().contains("a date"), "{error}");

    // An `EnumSet` is written as a proxy object, which decodes as a collection.
    let elements = encode_to_bytes(Dialect::Draft, &vec!["a".to_owned(), "b".to_owned()]);
    let set = encode_draft_object(
        "java.util.EnumSet$SerializationProxy",
        &[("elementType", b"N"), ("elements", &elements)],
    );
    let expected = ["a".to_owned(), "b".to_owned()];
    assert_eq!(decode_exact(Dialect::Draft, &set), Ok(expected.to_vec()));
    let expected: std::collections::BTreeSet<String> = expected.into();
    assert_eq!(decode_exact(Dialect::Draft, &set), Ok(expected));
    // Java serializes `List.of("a")` without its elements.
    let without_elements = encode_draft_object("java.util.CollSer", &[("tag", b"\x91")]);
    let error = decode_exact::<Vec<String>>(Dialect::Draft, &without_elements).unwrap_err();
    assert!(error.to_string().contains("java.util.CollSer"), "{error}");

    // `ZoneOffset` is a subclass of `ZoneId`.
    for (seconds, id) in [(0, "Z"), (28_800, "+08:00"), (-12_615, "-03:30:15")] {
        for dialect in BOTH_DIALECTS {
            let offset = ZoneOffset { seconds };
            let zone = ZoneId { id: id.into() };
            assert_eq!(
                decode_exact(dialect, &encode_to_bytes(dialect, &offset)),
                Ok(zone.clone())
            );
            assert_eq!(
                decode_exact(dialect, &encode_to_bytes(dialect, &zone)),
                Ok(offset)
            );
        }
    }
}

/// JavaScript's library counts a four-byte UTF-8 sequence as two length units, and Go's and
/// Python's count it as one.
#[test]
fn four_byte_characters_may_count_as_one_or_two_length_units() {
    let texts = ["😀", "😀a", "a😀b😀😀", "数😀据"];
    for text in texts {
        for units in [text.encode_utf16().count(), text.chars().count()] {
            let mut string = vec![units as u8];
            string.extend(text.bytes());
            let values = [string.clone(), vec![0x91], string.clone()].concat();
            let mut d = Decoder::with(&values, Some(Dialect::Draft), Limits::default());
            assert_eq!(d.get::<String>().as_deref(), Ok(text), "{units}");
            assert_eq!(d.get::<i32>(), Ok(1));
            assert_eq!(d.get::<String>().as_deref(), Ok(text));
            assert!(d.is_empty());

            // The same string inside a list, followed by the list's end tag.
            let list = [vec![b'V', 0x6e, 2], string.clone(), string, vec![b'z']].concat();
            assert_eq!(
                decode_exact(Dialect::Draft, &list),
                Ok(vec![text.to_owned(); 2])
            );
            assert!(decode_exact::<Value<'_>>(Dialect::Draft, &list).is_ok());
        }
    }
}
