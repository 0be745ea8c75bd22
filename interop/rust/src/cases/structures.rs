//! Cases for enums, collections, objects and object identity.

use std::collections::{HashMap, HashSet};

use diwan::hessian::{Date, JavaArray, Shared, Value};

use super::{CaseRunner, Outcome, Remote, check_equal, check_true, each};
use crate::samples::{
    isolated_node, new_knife, new_pan, parse_decimal, patterned_bytes, sample_cycle, sample_dish,
    sample_dishes, sample_drawer, sample_everything, word_set,
};
use crate::{
    Dish, Drawer, Everything, Kitchen, LinkedList, Node, Spice, Tag, build_ring, graph_text,
    swap_peers,
};

fn dish_map(size: i32) -> HashMap<String, Dish> {
    (0..size)
        .map(|n| (format!("key-{n}"), sample_dish(n)))
        .collect()
}

/// Formats a value, so that shared references can be compared by content.
fn debug_text<T: std::fmt::Debug>(value: T) -> String {
    format!("{value:?}")
}

/// Runs the cases for collections, arrays, objects and object graphs.
pub(super) async fn run_cases(run: &mut CaseRunner, remote: &Remote) {
    run_collection_cases(run, remote).await;
    run_array_cases(run, remote).await;
    run_object_cases(run, remote).await;
    run_graph_cases(run, remote).await;
    run_signature_cases(run, remote).await;
}

async fn run_collection_cases(run: &mut CaseRunner, remote: &Remote) {
    let salt = Some(Spice::Salt);
    let chili = Some(Spice::Chili);
    each!(run, remote, "enum", next_spice, [salt, chili, None]);
    let spices = vec![salt, chili, salt, Some(Spice::Pepper), salt];
    let lists = [
        Some(spices.clone()),
        Some(vec![]),
        Some(vec![salt, None]),
        None,
    ];
    each!(run, remote, "enum-list", next_spices, lists);
    each!(
        run,
        remote,
        "enum-map",
        count_spices,
        [Some(spices.clone()), Some(vec![]), None]
    );

    let lists = [
        Some(vec![]),
        Some(sample_dishes(1)),
        Some(sample_dishes(7)),
        Some(sample_dishes(8)),
        Some(sample_dishes(300)),
        Some(vec![Some(sample_dish(1)), None]),
        None,
    ];
    each!(run, remote, "list", reverse_dishes, lists);
    let lists = [
        Some(LinkedList(vec![])),
        Some(LinkedList(sample_dishes(3))),
        None,
    ];
    each!(run, remote, "linked-list", rotate_dishes, lists);

    let sets = [
        Some(HashSet::new()),
        Some(word_set(&["a", "b\u{fc}", "c"])),
        None,
    ];
    each!(run, remote, "set", upper_case, sets);
    let tag = |text: &str, weight| Tag {
        text: Some(text.into()),
        weight,
    };
    let tags = HashSet::from([tag("x", 1), tag("y", 70_000)]);
    each!(run, remote, "set-of-objects", heavier, [Some(tags.clone())]);

    let maps = [
        Some(HashMap::new()),
        Some(dish_map(5)),
        Some(dish_map(300)),
        None,
    ];
    each!(run, remote, "map", half_price, maps);
    let names = [(1, "one"), (-70_000, "low"), (3, "three")];
    let names: HashMap<i32, String> = names.map(|(number, name)| (number, name.into())).into();
    each!(run, remote, "map-int-keys", invert, [Some(names.clone())]);
}

async fn run_array_cases(run: &mut CaseRunner, remote: &Remote) {
    let letters = "0123456789".repeat(4);
    let arrays = [
        Some(JavaArray(vec![])),
        Some(JavaArray(vec![
            Some("a".into()),
            None,
            Some("\u{4e2d}".into()),
        ])),
        Some(JavaArray(letters.chars().map(|c| Some(c.into())).collect())),
        None,
    ];
    each!(run, remote, "string-array", reverse_strings, arrays);
    let arrays =
        [vec![], vec![1, -1, 70_000], vec![0; 300]].map(|numbers| Some(JavaArray(numbers)));
    each!(
        run,
        remote,
        "int-array",
        next_ints,
        arrays.into_iter().chain([None])
    );
    let arrays = [vec![], vec![1, -9, 1 << 40]].map(|numbers| Some(JavaArray(numbers)));
    each!(
        run,
        remote,
        "long-array",
        next_longs,
        arrays.into_iter().chain([None])
    );
    let arrays = [vec![], vec![1.0, 0.1, -1e9]].map(|numbers| Some(JavaArray(numbers)));
    each!(
        run,
        remote,
        "double-array",
        half_doubles,
        arrays.into_iter().chain([None])
    );

    let menu = vec![Some(sample_dish(1)), None, Some(sample_dish(2))];
    each!(
        run,
        remote,
        "object-array",
        reverse_dish_array,
        [Some(JavaArray(vec![])), Some(JavaArray(menu.clone())), None]
    );
    let rows = vec![JavaArray(vec![1, 2, 3]), JavaArray(vec![4, 5, 6])];
    each!(
        run,
        remote,
        "int-matrix",
        transpose,
        [Some(JavaArray(rows.clone())), Some(JavaArray(vec![])), None]
    );
}

async fn run_object_cases(run: &mut CaseRunner, remote: &Remote) {
    each!(
        run,
        remote,
        "superclass",
        remake,
        [Some(sample_dish(3)), Some(Dish::default()), None]
    );
    run.case("interface-field", check_interface_field(remote))
        .await;
    each!(
        run,
        remote,
        "interface-argument",
        exchange,
        [Some(new_knife(12.9)), Some(new_pan(30, true)), None]
    );

    let nested = Everything {
        inner: Some(Box::new(sample_everything(3))),
        tool: Some(new_pan(31, true)),
        ..sample_everything(2)
    };
    each!(
        run,
        remote,
        "everything",
        transform,
        [Some(sample_everything(1)), Some(nested.clone()), None]
    );
    each!(
        run,
        remote,
        "everything-null",
        transform,
        [Some(Everything::default())]
    );
}

/// Runs the cases with cycles and shared objects, which Hessian encodes as references.
async fn run_graph_cases(run: &mut CaseRunner, remote: &Remote) {
    run.case("cycle", async {
        let start = sample_cycle();
        let response = remote.kitchen.swap_peers(Some(start.clone())).await?;
        let expected = swap_peers(&start);
        check_equal(&graph_text(expected.as_ref()), &graph_text(response.as_ref()))?;
        let next = |edge: &Shared<Node>| edge.get().and_then(|node| node.next.clone());
        let after_full_circle = response.as_ref().and_then(next).as_ref().and_then(next);
        let after_full_circle = after_full_circle.as_ref().and_then(next);
        let closes = matches!((&response, &after_full_circle), (Some(response), Some(end)) if response.ptr_eq(end));
        check_true("the ring closes", closes)
    })
    .await;

    run.case("cycle-null", async {
        check_true("null", remote.kitchen.swap_peers(None).await?.is_none())
    })
    .await;
    run.case("cycle-count", async {
        check_equal(&3, &remote.kitchen.reach(Some(sample_cycle())).await?)?;
        check_equal(&1, &remote.kitchen.reach(Some(isolated_node("x"))).await?)?;
        check_equal(&0, &remote.kitchen.reach(None).await?)
    })
    .await;

    run.case("ring", check_ring(remote, 40)).await;
    // The `next` references are nested 400 levels deep on the wire.
    run.case("deep", async {
        check_equal(&400, &remote.kitchen.reach(build_ring(400)).await?)?;
        check_ring(remote, 400).await
    })
    .await;

    run.case("shared", async {
        let twins = remote
            .kitchen
            .twins(Some(Shared::new(sample_dish(4))))
            .await?;
        let [Some(first), Some(second)] = &twins[..] else {
            return Err(format!("{twins:?}").into());
        };
        check_equal(&Some(sample_dish(4)), &first.get().map(|dish| dish.clone()))?;
        check_true("the very same object twice", first.ptr_eq(second))
    })
    .await;

    run.case("shared-arguments", async {
        let node = Some(isolated_node("one"));
        let same = remote.kitchen.same(node.clone(), node.clone()).await?;
        check_equal(&true, &same)?;
        let other = remote
            .kitchen
            .same(node, Some(isolated_node("one")))
            .await?;
        check_equal(&false, &other)
    })
    .await;
}

/// Runs the cases for untyped parameters, many parameters and a method without a result.
async fn run_signature_cases(run: &mut CaseRunner, remote: &Remote) {
    run.case("object", check_untyped_objects(remote)).await;
    run.case("arguments", async {
        let response = remote.kitchen.join(
            -5,
            1 << 33,
            0.5,
            true,
            Some("x\u{4e2d}".into()),
            Date(77),
            vec!["a".into(), "b".into()],
            parse_decimal("3.10"),
        );
        check_equal(
            &"-5,8589934592,0.5,true,x\u{4e2d},77,a+b,3.10".to_owned(),
            &response.await?,
        )
    })
    .await;

    run.case("void", async {
        let before = remote.kitchen.counter().await?;
        remote.kitchen.add(7).await?;
        check_equal(&(before + 7), &remote.kitchen.counter().await?)
    })
    .await;
}

async fn check_interface_field(remote: &Remote) -> Outcome {
    for sent in [Some(sample_drawer(&[])), Some(Drawer::default()), None] {
        let expected = remote.local.tidy(sent.clone()).await;
        let response = remote.kitchen.tidy(sent).await?;
        check_equal(&debug_text(&expected), &debug_text(&response))?;
        let first = response.as_ref().and_then(|drawer| drawer.tools.first());
        if let (Some(drawer), Some(Some(first))) = (&response, first) {
            let favourite = drawer.favourite.as_ref();
            let is_first = favourite.is_some_and(|favourite| favourite.ptr_eq(first));
            check_true("the favourite is the first tool itself", is_first)?;
        }
    }
    Ok(())
}

async fn check_ring(remote: &Remote, size: i32) -> Outcome {
    let response = remote.kitchen.ring(size).await?;
    check_equal(
        &graph_text(build_ring(size).as_ref()),
        &graph_text(response.as_ref()),
    )
}

async fn check_untyped_objects(remote: &Remote) -> Outcome {
    let spice = Value::object("com.diwan.interop.Spice", [("name", Value::str("CHILI"))]);
    let price = Value::object("java.math.BigDecimal", [("value", Value::str("1.10"))]);
    let pan = [("diameterCm", Value::int(1)), ("lid", Value::bool(true))];
    let values = [
        Value::int(1),
        Value::long(2),
        Value::double(1.5),
        Value::bool(true),
        Value::str("text"),
        Value::null(),
        Value::date_ms(7),
        Value::bytes(patterned_bytes(3).0),
        spice,
        Value::list(None, [Value::int(1), Value::str("x")]),
        Value::map(None, [(Value::str("k"), Value::int(1))]),
        price,
        Value::list(Some("[int"), [Value::int(1), Value::int(2)]),
        Value::list(Some("[string"), [Value::str("s")]),
        Value::object("com.diwan.interop.Pan", pan),
        Value::list(Some("java.util.LinkedList"), []),
    ];

    for pair in values.chunks(2) {
        let [first, second] = pair else { continue };
        let response = remote.kitchen.pair(first.clone(), second.clone()).await?;
        let descriptions: Vec<String> = response.iter().map(Value::describe).collect();
        check_equal(&vec![second.describe(), first.describe()], &descriptions)?;
    }
    Ok(())
}
