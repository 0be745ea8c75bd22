//! Parser for the descriptors and generic signatures of class files (Java Virtual Machine
//! Specification, sections 4.3 and 4.7.9).

use std::collections::BTreeMap;
use std::fmt;

pub(crate) const OBJECT: &str = "java.lang.Object";
/// Maximum nesting depth of a type.
const DEPTH_MAX: usize = 32;

/// A Java type. A wildcard is its bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    /// A class with its type arguments, or a primitive.
    Class(String, Vec<Type>),
    Variable(String),
    Array(Box<Type>),
}

/// The value of each type variable.
pub(crate) type Bindings = BTreeMap<String, Type>;

impl Type {
    pub(crate) fn class(name: &str) -> Self {
        Self::Class(name.to_owned(), Vec::new())
    }

    /// Returns the name without type arguments, as `Class.getName` does. A variable is `Object`.
    pub(crate) fn raw(&self) -> String {
        match self {
            Self::Class(name, _) => name.clone(),
            Self::Variable(_) => OBJECT.to_owned(),
            Self::Array(element) => diwan_hessian::array_of(&element.raw()),
        }
    }

    pub(crate) fn arguments(&self) -> &[Type] {
        match self {
            Self::Class(_, arguments) => arguments,
            _ => &[],
        }
    }

    /// Returns a type argument, which is `Object` in a raw type.
    pub(crate) fn argument(&self, index: usize) -> Type {
        let argument = self.arguments().get(index).cloned();
        argument.unwrap_or_else(|| Self::class(OBJECT))
    }

    /// Replaces each variable with its value, or with `Object` if it has none.
    pub(crate) fn substitute(&self, bindings: &Bindings) -> Type {
        /// Inheritance can double the size of a type at each level.
        const SIZE_MAX: usize = 256;

        match self {
            Self::Class(name, arguments) => {
                let arguments = arguments.iter().map(|it| it.substitute(bindings));
                Self::Class(name.clone(), arguments.collect())
            }
            Self::Variable(name) => {
                let value = bindings.get(name).filter(|value| value.size() <= SIZE_MAX);
                value.cloned().unwrap_or_else(|| Self::class(OBJECT))
            }
            Self::Array(element) => Self::Array(Box::new(element.substitute(bindings))),
        }
    }

    fn size(&self) -> usize {
        match self {
            Self::Array(element) => 1 + element.size(),
            _ => 1 + self.arguments().iter().map(Self::size).sum::<usize>(),
        }
    }
}

/// Formats the type as in a types file: `java.util.List<com.x.Line>` or `[I`.
impl fmt::Display for Type {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.raw())?;
        if self.arguments().is_empty() {
            return Ok(());
        }

        let arguments: Vec<String> = self.arguments().iter().map(Self::to_string).collect();
        write!(formatter, "<{}>", arguments.join(","))
    }
}

/// Reads the parts of a signature in order.
pub(crate) struct Signature<'a>(pub(crate) &'a str);

impl<'a> Signature<'a> {
    /// Consumes the next character if it is `expected`.
    pub(crate) fn accept(&mut self, expected: char) -> bool {
        let rest = self.0.strip_prefix(expected);
        rest.map(|rest| self.0 = rest).is_some()
    }

    fn name(&mut self, ends: &[char]) -> Option<&'a str> {
        let (name, rest) = self.0.split_at(self.0.find(ends)?);
        self.0 = rest;
        Some(name)
    }

    /// Reads the type parameters of a class or a method, each with its first bound.
    pub(crate) fn parameters(&mut self) -> Option<Vec<(String, Type)>> {
        let mut parameters = Vec::new();
        if !self.accept('<') {
            return Some(parameters);
        }

        while !self.accept('>') {
            let name = self.name(&[':'])?.to_owned();
            let mut bounds = Vec::new();
            while self.accept(':') {
                // The class bound is empty if the first bound is an interface.
                if !self.0.starts_with(':') {
                    bounds.push(self.next()?);
                }
            }
            parameters.push((name, bounds.into_iter().next()?));
        }
        Some(parameters)
    }

    fn read(&mut self, depth: usize) -> Option<Type> {
        let kind = self.0.chars().next().filter(|_| depth < DEPTH_MAX)?;
        if !"ZBCSIJFD*+-T[L".contains(kind) {
            return None;
        }
        self.accept(kind);

        Some(Type::class(match kind {
            'Z' => "boolean",
            'B' => "byte",
            'C' => "char",
            'S' => "short",
            'I' => "int",
            'J' => "long",
            'F' => "float",
            'D' => "double",
            '*' => OBJECT,
            '+' | '-' => return self.read(depth + 1),
            '[' => return Some(Type::Array(Box::new(self.read(depth + 1)?))),
            'T' => {
                let name = self.name(&[';'])?;
                return self.accept(';').then(|| Type::Variable(name.to_owned()));
            }
            _ => return self.class(depth),
        }))
    }

    fn class(&mut self, depth: usize) -> Option<Type> {
        let mut name = String::new();
        loop {
            name += &self.name(&[';', '<', '.'])?.replace('/', ".");
            let mut arguments = Vec::new();
            if self.accept('<') {
                while !self.accept('>') {
                    arguments.push(self.read(depth + 1)?);
                }
            }

            // A dot starts an inner class of a generic class.
            if !self.accept('.') {
                return self.accept(';').then_some(Type::Class(name, arguments));
            }
            name.push('$');
        }
    }
}

/// Yields types until something else follows, such as `)` or the result `V`.
impl Iterator for Signature<'_> {
    type Item = Type;

    fn next(&mut self) -> Option<Type> {
        self.read(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_are_written_as_people_write_them() {
        for (signature, wanted) in [
            ("ILjava/lang/String;[J", "int java.lang.String [J"),
            (
                "Ljava/util/List<Lcom/x/Line;>;Z",
                "java.util.List<com.x.Line> boolean",
            ),
            (
                "Ljava/util/Map<Ljava/lang/String;+Ljava/util/List<TT;>;>;",
                "java.util.Map<java.lang.String,java.util.List<java.lang.Object>>",
            ),
            ("[Lcom/x/Y;[[I", "[Lcom.x.Y; [[I"),
            ("Lcom/x/A<TT;>.B;", "com.x.A$B"),
            ("Lcom/x/A", ""),
        ] {
            let found: Vec<String> = Signature(signature).map(|it| it.to_string()).collect();
            assert_eq!(found.join(" "), wanted, "{signature}");
        }
        assert!(Signature(&"[".repeat(100_000)).next().is_none());
    }

    #[test]
    fn type_parameters_have_their_first_bound() {
        let mut signature = Signature("<T:Ljava/lang/Object;K::Lx/Id;:Lx/Key;>Lx/Base<TK;>;");
        let parameters = [("T", OBJECT), ("K", "x.Id")];
        let parameters = parameters.map(|(name, bound)| (name.to_owned(), Type::class(bound)));

        assert_eq!(signature.parameters(), Some(parameters.to_vec()));
        let superclass = signature.next().map(|it| it.argument(0));
        assert_eq!(superclass, Some(Type::Variable("K".to_owned())));
    }
}
