//! A program written against release 95008b73. It must compile and behave the same with every later
//! release, so do not edit it. `../program.py` starts it and enforces its deadline.

mod rpc;
mod values;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let nacos_url = std::env::args().nth(1).ok_or("expected NACOS_URL")?;

    values::check()?;
    println!("ok values");

    rpc::check_fastjson2_and_gzip().await?;
    println!("ok fastjson2");

    rpc::check_statuses().await?;
    println!("ok statuses");

    rpc::check_tags(&nacos_url).await?;
    println!("ok tags");
    Ok(())
}
