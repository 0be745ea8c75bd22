//! The service's interface and its implementation.

use diwan::Hessian;

/// A greeting. Java clients see it as an object of the class `com.example.Greeting`.
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.example.Greeting")]
pub struct Greeting {
    /// The complete greeting.
    pub text: String,
    /// Number of characters in the name.
    pub letters: i32,
}

/// The service interface. The macro generates `HelloServer` and `HelloClient`. SOFARPC clients in
/// other languages can also call it.
#[diwan::service(interface = "com.example.Hello", version = "1.0")]
pub trait Hello {
    /// Returns a greeting for `name`.
    async fn say(&self, name: String) -> String;
    /// Returns a greeting for `name` as an object.
    async fn greet(&self, name: String) -> Greeting;
}

/// The implementation of `Hello`.
pub struct Polite {
    /// The phrase that precedes the name.
    pub greeting: String,
}

impl Hello for Polite {
    async fn say(&self, name: String) -> String {
        format!("{}, {name}!", self.greeting)
    }

    async fn greet(&self, name: String) -> Greeting {
        let letters = i32::try_from(name.chars().count()).unwrap_or(i32::MAX);
        let text = self.say(name).await;
        Greeting { text, letters }
    }
}
