//! All integration tests of this crate, in one binary so that it is linked only once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod bank;
mod builder;
mod cel;
mod check;
mod composite;
mod demo_service;
mod engine;
mod expressions;
mod forks;
mod harness;
mod histories;
mod language;
mod mutants;
mod mutations;
mod once;
mod operators;
mod parallel;
mod recovery;
mod replay;
mod seata_tests;
mod waits;
