//! Cases that make many calls with random arguments and check each response.

use diwan::hessian::JavaArray;

use super::{CaseFailure, CaseRunner, Outcome, Remote, check_equal};
use crate::samples::{
    Random, new_knife, patterned_bytes, sample_dish, sample_drawer, sample_everything,
};
use crate::{Kitchen, KitchenClient, KitchenService};

pub(super) async fn run_cases(run: &mut CaseRunner, remote: &Remote, calls: u32, seed: u64) {
    run.case("rotation", async {
        let mut random = Random::new(seed);
        for number in 0..calls {
            check_random_call(&remote.kitchen, &remote.local, &mut random)
                .await
                .map_err(|CaseFailure(problem)| {
                    format!("call {number} of seed {seed}: {problem}")
                })?;
        }
        Ok(())
    })
    .await;

    let count = calls.div_ceil(10);
    run.case(
        "rotation-everything",
        check_objects_with_every_type(remote, count, seed),
    )
    .await;
    run.case("concurrent", check_concurrent_callers(remote, seed))
        .await;
}

/// Calls a random method with random arguments, and compares the response with that of the `local`
/// implementation.
async fn check_random_call(
    kitchen: &KitchenClient,
    local: &KitchenService,
    random: &mut Random,
) -> Outcome {
    match random.below(9) {
        0 => {
            let sent = Some(sample_drawer(&[new_knife(
                f64::from(random.below(1000)) / 4.0,
            )]));
            let expected = local.tidy(sent.clone()).await;
            let response = kitchen.tidy(sent).await?;
            check_equal(&format!("{expected:?}"), &format!("{response:?}"))
        }

        1 => check_random_string(kitchen, local, random).await,
        2 => {
            // The random shift spreads the values over all lengths of Hessian's integer encodings.
            let shift = random.below(31);
            let sent = random.next_u64() as i32 >> shift;
            check_equal(&local.next_int(sent).await, &kitchen.next_int(sent).await?)
        }
        3 => {
            let shift = random.below(63);
            let sent = random.next_u64() as i64 >> shift;
            check_equal(
                &local.next_long(sent).await,
                &kitchen.next_long(sent).await?,
            )
        }

        4 => {
            let sent =
                (f64::from(random.below(70_000)) - 35_000.0) / f64::from(random.below(9) + 1);
            check_equal(
                &local.half_double(sent).await,
                &kitchen.half_double(sent).await?,
            )
        }
        5 => {
            let sent = Some(patterned_bytes(random.below(3000) as usize));
            check_equal(&local.flip(sent.clone()).await, &kitchen.flip(sent).await?)
        }

        6 => {
            let sent = (0..random.below(12)).map(|_| Some(sample_dish(random.below(1000) as i32)));
            let sent = Some(sent.collect::<Vec<_>>());
            check_equal(
                &local.reverse_dishes(sent.clone()).await,
                &kitchen.reverse_dishes(sent).await?,
            )
        }

        7 => check_random_dish(kitchen, local, random).await,
        _ => {
            let count = random.below(50);
            let sent = JavaArray((0..count).map(|_| random.next_u64() as i32).collect());
            let sent = Some(sent);
            check_equal(
                &local.next_ints(sent.clone()).await,
                &kitchen.next_ints(sent).await?,
            )
        }
    }
}

async fn check_random_string(
    kitchen: &KitchenClient,
    local: &KitchenService,
    random: &mut Random,
) -> Outcome {
    let sent = Some(random.random_text(400));
    check_equal(
        &local.reverse(sent.clone()).await,
        &kitchen.reverse(sent).await?,
    )
}

/// Sends a dish with a random name.
async fn check_random_dish(
    kitchen: &KitchenClient,
    local: &KitchenService,
    random: &mut Random,
) -> Outcome {
    // Avoid 0, because the Node.js server negates a zero weight to a signed zero.
    let n = 1 + random.below(1000) as i32;
    let mut sent = sample_dish(n);
    sent.item.name = Some(random.random_text(50));
    let sent = Some(sent);
    check_equal(
        &local.remake(sent.clone()).await,
        &kitchen.remake(sent).await?,
    )
}

/// Sends objects with a field of every type. This is a separate case because sofa-rpc-node cannot
/// express such objects.
async fn check_objects_with_every_type(remote: &Remote, calls: u32, seed: u64) -> Outcome {
    let mut random = Random::new(seed);
    for _ in 0..calls {
        let sent = Some(sample_everything(random.below(1000) as i32));
        let expected = remote.local.transform(sent.clone()).await;
        check_equal(&expected, &remote.kitchen.transform(sent).await?)?;
    }
    Ok(())
}

/// Runs eight concurrent callers on one connection.
async fn check_concurrent_callers(remote: &Remote, seed: u64) -> Outcome {
    let callers: Vec<_> = (0..8)
        .map(|caller| {
            let kitchen = remote.kitchen.clone();
            tokio::spawn(async move {
                let local = KitchenService::default();
                let mut random = Random::new(seed.wrapping_mul(31).wrapping_add(caller));
                for _ in 0..50 {
                    check_random_string(&kitchen, &local, &mut random).await?;
                    check_random_dish(&kitchen, &local, &mut random).await?;
                }
                Ok::<(), CaseFailure>(())
            })
        })
        .collect();

    for caller in callers {
        caller.await.map_err(|error| error.to_string())??;
    }
    Ok(())
}
