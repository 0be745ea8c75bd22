//! Parser for Java class files, which extracts the class name, its fields and its interface methods
//! (Java Virtual Machine Specification, chapter 4).

/// Maximum size of a class file.
pub(super) const CLASS_BYTES_MAX: usize = 8 << 20;

const INTERFACE: u16 = 0x0200;
const ABSTRACT: u16 = 0x0400;
const STATIC: u16 = 0x0008;
const TRANSIENT: u16 = 0x0080;
const SYNTHETIC: u16 = 0x1000;
const ENUM: u16 = 0x4000;

struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let part = self.bytes.get(self.at..self.at.checked_add(count)?)?;
        self.at += count;
        Some(part)
    }

    fn u8(&mut self) -> Option<u8> {
        Some(self.take(1)?[0])
    }

    fn u16(&mut self) -> Option<u16> {
        Some(u16::from_be_bytes(self.take(2)?.try_into().ok()?))
    }

    fn u32(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }
}

/// The constant pool. Each entry is a string, or the index of a string such as a class name.
struct Constants<'a>(Vec<(Option<&'a str>, u16)>);

impl<'a> Constants<'a> {
    fn read(reader: &mut Reader<'a>) -> Option<Self> {
        let count = reader.u16()?;
        let mut all = vec![(None, 0)];
        while all.len() < usize::from(count) {
            let mut constant = (None, 0);
            let tag = reader.u8()?;
            match tag {
                1 => {
                    let length = reader.u16()?;
                    // Names that are not valid UTF-8 are never looked up, so they are dropped.
                    constant.0 = std::str::from_utf8(reader.take(length.into())?).ok();
                }
                7 | 8 | 16 | 19 | 20 => constant.1 = reader.u16()?,
                15 => drop(reader.take(3)?),
                3 | 4 | 9..=12 | 17 | 18 => drop(reader.take(4)?),
                5 | 6 => {
                    reader.take(8)?;
                    all.push((None, 0));
                }
                _ => return None,
            }
            all.push(constant);
        }
        Some(Self(all))
    }

    fn text(&self, at: u16) -> Option<&'a str> {
        self.0.get(usize::from(at))?.0
    }

    fn class(&self, at: u16) -> Option<String> {
        let name = self.text(self.0.get(usize::from(at))?.1)?;
        Some(name.replace('/', "."))
    }
}

/// A class as its class file declares it. Types are names such as `java.util.List<com.x.Line>`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Declaration {
    pub(crate) name: String,
    pub(crate) is_interface: bool,
    pub(crate) is_abstract: bool,
    pub(crate) extends: Option<String>,
    pub(crate) interfaces: Vec<String>,
    /// The name and type of each serialized field, in the order of their declaration.
    pub(crate) fields: Vec<(String, String)>,
    /// Constant names, if the class is an enum.
    pub(crate) constants: Vec<String>,
    /// The methods, if the class is an interface.
    pub(crate) methods: Vec<Method>,
}

#[derive(Clone, Debug)]
pub(crate) struct Method {
    pub(crate) name: String,
    pub(crate) parameters: Vec<String>,
    /// The parameter types without generics, which requests name.
    pub(crate) erased: Vec<String>,
    /// The parameter names. They are only present if the class was compiled with `-parameters`.
    pub(crate) names: Vec<String>,
    /// The return type, or `None` for `void`.
    pub(crate) result: Option<String>,
    pub(crate) exceptions: Vec<String>,
}

/// A field or a method.
struct Member<'a> {
    flags: u16,
    name: &'a str,
    descriptor: &'a str,
    /// The generic signature if there is one, and otherwise the descriptor.
    signature: &'a str,
    names: Vec<String>,
    exceptions: Vec<String>,
}

fn member<'a>(reader: &mut Reader<'a>, constants: &Constants<'a>) -> Option<Member<'a>> {
    let (flags, name) = (reader.u16()?, constants.text(reader.u16()?)?);
    let descriptor = constants.text(reader.u16()?)?;
    let mut member = Member {
        flags,
        name,
        descriptor,
        signature: descriptor,
        names: Vec::new(),
        exceptions: Vec::new(),
    };
    for _ in 0..reader.u16()? {
        let attribute = constants.text(reader.u16()?);
        let length = usize::try_from(reader.u32()?).ok()?;
        let mut content = Reader {
            bytes: reader.take(length)?,
            at: 0,
        };
        match attribute {
            Some("Signature") if length == 2 => {
                member.signature = constants.text(content.u16()?)?
            }
            Some("Exceptions") => member.exceptions = classes(&mut content, constants)?,
            Some("MethodParameters") => {
                for _ in 0..content.u8()? {
                    member.names.push(
                        constants
                            .text(content.u16()?)
                            .unwrap_or_default()
                            .to_owned(),
                    );
                    content.u16()?;
                }
            }
            _ => {}
        }
    }
    Some(member)
}

/// Reads a counted list of classes.
fn classes(reader: &mut Reader<'_>, constants: &Constants<'_>) -> Option<Vec<String>> {
    let mut names = Vec::new();
    for _ in 0..reader.u16()? {
        names.extend(constants.class(reader.u16()?));
    }
    Some(names)
}

/// Splits a method's signature into its parameters and the rest. Its type parameters are skipped.
fn split(signature: &str) -> Option<(&str, &str)> {
    signature.split_once('(')?.1.split_once(')')
}

/// Parses a class file. Returns `None` if it is invalid.
pub(crate) fn read(bytes: &[u8]) -> Option<Declaration> {
    let mut reader = Reader { bytes, at: 0 };
    if reader.u32()? != 0xCAFE_BABE {
        return None;
    }
    reader.take(4)?;
    let constants = Constants::read(&mut reader)?;
    let flags = reader.u16()?;
    let mut class = Declaration {
        is_interface: flags & INTERFACE != 0,
        is_abstract: flags & ABSTRACT != 0,
        name: constants.class(reader.u16()?)?,
        extends: constants.class(reader.u16()?),
        interfaces: classes(&mut reader, &constants)?,
        ..Declaration::default()
    };
    for _ in 0..reader.u16()? {
        let field = member(&mut reader, &constants)?;
        if field.flags & ENUM != 0 {
            class.constants.push(field.name.to_owned());
        } else if field.flags & (STATIC | TRANSIENT | SYNTHETIC) == 0 && flags & ENUM == 0 {
            let of = Types(field.signature).next();
            class
                .fields
                .push((field.name.to_owned(), of.unwrap_or_default()));
        }
    }
    for _ in 0..reader.u16()? {
        let method = member(&mut reader, &constants)?;
        if !class.is_interface || method.flags & (STATIC | SYNTHETIC) != 0 {
            continue;
        }
        let (parameters, result) = split(method.signature)?;
        class.methods.push(Method {
            name: method.name.to_owned(),
            parameters: Types(parameters).collect(),
            erased: Types(split(method.descriptor)?.0).collect(),
            names: method.names,
            result: Types(result).next(),
            exceptions: method.exceptions,
        });
    }
    Some(class)
}

/// Iterator over the types in a descriptor or signature, as names such as
/// `java.util.List<com.x.Line>` or `[I`.
struct Types<'a>(&'a str);

impl Iterator for Types<'_> {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        let (of, rest) = one(self.0, 0)?;
        self.0 = rest;
        Some(of)
    }
}

/// Maximum nesting depth of a signature.
const DEPTH_MAX: usize = 32;

fn one(text: &str, depth: usize) -> Option<(String, &str)> {
    let kind = text.chars().next().filter(|_| depth < DEPTH_MAX)?;
    let rest = &text[kind.len_utf8()..];
    let primitive = |name: &str| Some((name.to_owned(), rest));
    match kind {
        'Z' => primitive("boolean"),
        'B' => primitive("byte"),
        'C' => primitive("char"),
        'S' => primitive("short"),
        'I' => primitive("int"),
        'J' => primitive("long"),
        'F' => primitive("float"),
        'D' => primitive("double"),
        // A type parameter, or `?`.
        'T' => Some(("java.lang.Object".to_owned(), rest.split_once(';')?.1)),
        '*' => primitive("java.lang.Object"),
        '+' | '-' => one(rest, depth + 1),
        '[' => {
            let (element, rest) = one(rest, depth + 1)?;
            // An array's name uses the raw element type, without type arguments.
            Some((diwan_hessian::array_of(super::raw(&element)), rest))
        }
        'L' => {
            let end = rest.find([';', '<'])?;
            let mut name = rest[..end].replace('/', ".");
            let mut rest = &rest[end..];
            let mut arguments = Vec::new();
            if let Some(inner) = rest.strip_prefix('<') {
                rest = inner;
                while !rest.starts_with('>') {
                    let argument;
                    (argument, rest) = one(rest, depth + 1)?;
                    arguments.push(argument);
                }
                rest = &rest[1..];
            }
            // An inner class of a generic class.
            while let Some(inner) = rest.strip_prefix('.') {
                let end = inner.find([';', '<', '.'])?;
                name = format!("{name}${}", &inner[..end]);
                arguments.clear();
                rest = &inner[end..];
                if rest.starts_with('<') {
                    rest = &rest[rest.find(';')?..];
                }
            }
            if !arguments.is_empty() {
                name = format!("{name}<{}>", arguments.join(","));
            }
            Some((name, rest.strip_prefix(';')?))
        }
        _ => None,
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
            let found: Vec<String> = Types(signature).collect();
            assert_eq!(found.join(" "), wanted, "{signature}");
        }
        assert!(Types(&"[".repeat(100_000)).next().is_none());
    }
}
