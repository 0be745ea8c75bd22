//! Parser for the descriptors and generic signatures of class files (Java Virtual Machine
//! Specification, sections 4.3 and 4.7.9).

use std::collections::BTreeMap;
use std::fmt;

pub(crate) const OBJECT: &str = "java.lang.Object";
/// Maximum nesting depth of a type.
const DEPTH_MAX: usize = 32;

/// A Java type. A wildcard is its bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum JavaTypeRef {
    /// A class with its type arguments, or a primitive.
    Class(String, Vec<JavaTypeRef>),
    Variable(String),
    Array(Box<JavaTypeRef>),
}

/// The value of each type variable.
pub(crate) type Bindings = BTreeMap<String, JavaTypeRef>;

impl JavaTypeRef {
    pub(crate) fn class(name: &str) -> Self {
        Self::Class(name.to_owned(), Vec::new())
    }

    /// Returns the name without type arguments, as `Class.getName` does. A variable is `Object`.
    pub(crate) fn raw_name(&self) -> String {
        match self {
            Self::Class(name, _) => name.clone(),
            Self::Variable(_) => OBJECT.to_owned(),
            Self::Array(element) => diwan_wire_hessian::array_of(&element.raw_name()),
        }
    }

    pub(crate) fn arguments(&self) -> &[JavaTypeRef] {
        match self {
            Self::Class(_, arguments) => arguments,
            _ => &[],
        }
    }

    /// Returns a type argument, which is `Object` in a raw type.
    pub(crate) fn argument(&self, index: usize) -> JavaTypeRef {
        let argument = self.arguments().get(index).cloned();
        argument.unwrap_or_else(|| Self::class(OBJECT))
    }

    /// Replaces each variable with its value, or with `Object` if it has none.
    pub(crate) fn substitute(&self, bindings: &Bindings) -> JavaTypeRef {
        /// Inheritance can double the size of a type at each level.
        const SIZE_MAX: usize = 256;

        match self {
            Self::Class(name, arguments) => {
                let arguments = arguments
                    .iter()
                    .map(|argument| argument.substitute(bindings));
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
impl fmt::Display for JavaTypeRef {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.raw_name())?;
        if self.arguments().is_empty() {
            return Ok(());
        }

        let arguments: Vec<String> = self.arguments().iter().map(Self::to_string).collect();
        write!(formatter, "<{}>", arguments.join(","))
    }
}

/// Reads the parts of a signature in order.
pub(crate) struct SignatureParser<'a>(pub(crate) &'a str);

impl<'a> SignatureParser<'a> {
    /// Consumes the next character if it is `expected`.
    pub(crate) fn consume_char(&mut self, expected: char) -> bool {
        let rest = self.0.strip_prefix(expected);
        rest.map(|rest| self.0 = rest).is_some()
    }

    fn read_name(&mut self, terminators: &[char]) -> Option<&'a str> {
        let (name, rest) = self.0.split_at(self.0.find(terminators)?);
        self.0 = rest;
        Some(name)
    }

    /// Reads the type parameters of a class or a method, each with its first bound.
    pub(crate) fn read_type_parameters(&mut self) -> Option<Vec<(String, JavaTypeRef)>> {
        let mut parameters = Vec::new();
        if !self.consume_char('<') {
            return Some(parameters);
        }

        while !self.consume_char('>') {
            let name = self.read_name(&[':'])?.to_owned();
            let mut bounds = Vec::new();
            while self.consume_char(':') {
                // The class bound is empty if the first bound is an interface.
                if !self.0.starts_with(':') {
                    bounds.push(self.next()?);
                }
            }
            parameters.push((name, bounds.into_iter().next()?));
        }
        Some(parameters)
    }

    fn read_type(&mut self, depth: usize) -> Option<JavaTypeRef> {
        let kind = self.0.chars().next().filter(|_| depth < DEPTH_MAX)?;
        if !"ZBCSIJFD*+-T[L".contains(kind) {
            return None;
        }
        self.consume_char(kind);

        Some(JavaTypeRef::class(match kind {
            'Z' => "boolean",
            'B' => "byte",
            'C' => "char",
            'S' => "short",
            'I' => "int",
            'J' => "long",
            'F' => "float",
            'D' => "double",
            '*' => OBJECT,
            '+' | '-' => return self.read_type(depth + 1),
            '[' => return Some(JavaTypeRef::Array(Box::new(self.read_type(depth + 1)?))),
            'T' => {
                let name = self.read_name(&[';'])?;
                return self
                    .consume_char(';')
                    .then(|| JavaTypeRef::Variable(name.to_owned()));
            }
            _ => return self.read_class_type(depth),
        }))
    }

    fn read_class_type(&mut self, depth: usize) -> Option<JavaTypeRef> {
        let mut name = String::new();
        loop {
            name += &self.read_name(&[';', '<', '.'])?.replace('/', ".");
            let mut arguments = Vec::new();
            if self.consume_char('<') {
                while !self.consume_char('>') {
                    arguments.push(self.read_type(depth + 1)?);
                }
            }

            // A dot starts an inner class of a generic class.
            if !self.consume_char('.') {
                return self
                    .consume_char(';')
                    .then_some(JavaTypeRef::Class(name, arguments));
            }
            name.push('$');
        }
    }
}

/// Yields types until something else follows, such as `)` or the result `V`.
impl Iterator for SignatureParser<'_> {
    type Item = JavaTypeRef;

    fn next(&mut self) -> Option<JavaTypeRef> {
        self.read_type(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_are_formatted_as_readable_type_names() {
        for (signature, expected) in [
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
            let types: Vec<String> = SignatureParser(signature)
                .map(|parsed| parsed.to_string())
                .collect();
            assert_eq!(types.join(" "), expected, "{signature}");
        }
        assert!(SignatureParser(&"[".repeat(100_000)).next().is_none());
    }

    #[test]
    fn type_parameters_have_their_first_bound() {
        let mut signature = SignatureParser("<T:Ljava/lang/Object;K::Lx/Id;:Lx/Key;>Lx/Base<TK;>;");
        let parameters = [("T", OBJECT), ("K", "x.Id")];
        let parameters =
            parameters.map(|(name, bound)| (name.to_owned(), JavaTypeRef::class(bound)));

        assert_eq!(signature.read_type_parameters(), Some(parameters.to_vec()));
        let superclass = signature.next().map(|parsed| parsed.argument(0));
        assert_eq!(superclass, Some(JavaTypeRef::Variable("K".to_owned())));
    }
}
