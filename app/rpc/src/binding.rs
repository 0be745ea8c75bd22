use std::fmt;

/// The version of a Dubbo or Triple service that has none. Dubbo's own requests use this value.
pub const NO_VERSION: &str = "0.0.0";

/// A protocol over which services are called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Binding {
    /// SOFARPC's default protocol, with the scheme `bolt`.
    Bolt,
    /// Dubbo2 with Hessian, with the scheme `dubbo`.
    #[cfg(feature = "dubbo")]
    Dubbo,
    /// Triple and gRPC, with the scheme `tri`.
    #[cfg(feature = "triple")]
    Triple,
    /// JSON over HTTP/1, with the scheme `rest`.
    #[cfg(feature = "rest")]
    Rest,
}

impl Binding {
    /// The bindings whose Cargo features are enabled.
    pub const ALL: &[Self] = &[
        Self::Bolt,
        #[cfg(feature = "dubbo")]
        Self::Dubbo,
        #[cfg(feature = "triple")]
        Self::Triple,
        #[cfg(feature = "rest")]
        Self::Rest,
    ];

    /// Returns the binding with the URL scheme `scheme`, if its Cargo feature is enabled.
    pub fn from_scheme(scheme: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|binding| binding.scheme() == scheme)
    }

    /// Returns the scheme of the binding's URLs.
    pub fn scheme(self) -> &'static str {
        match self {
            Self::Bolt => "bolt",
            #[cfg(feature = "dubbo")]
            Self::Dubbo => "dubbo",
            #[cfg(feature = "triple")]
            Self::Triple => "tri",
            #[cfg(feature = "rest")]
            Self::Rest => "rest",
        }
    }
}

impl fmt::Display for Binding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.scheme())
    }
}

/// The parts of a service's unique name, `interface:version[:group]`. Dubbo's group is SOFARPC's
/// unique ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServiceKey<'a> {
    pub(crate) interface: &'a str,
    /// The version, or `None` if the service or the request has none.
    pub(crate) version: Option<&'a str>,
    pub(crate) group: &'a str,
}

impl<'a> ServiceKey<'a> {
    pub(crate) fn new(interface: &'a str, version: &'a str, group: &'a str) -> Self {
        Self {
            interface,
            version: Some(version).filter(|version| !["", NO_VERSION].contains(version)),
            group,
        }
    }

    pub(crate) fn parse(unique_name: &'a str) -> Self {
        let mut parts = unique_name.splitn(3, ':');
        let mut next = || parts.next().unwrap_or_default();
        Self::new(next(), next(), next())
    }

    pub(crate) fn unique_name(&self) -> String {
        diwan_wire_sofarpc::unique_name(
            self.interface,
            self.version.unwrap_or(NO_VERSION),
            self.group,
        )
    }
}
