//! Parser for Java class files, which extracts the class name, its fields and its interface methods
//! (Java Virtual Machine Specification, chapter 4).

use std::collections::BTreeMap;

use super::constants::{Constants, Reader};
use super::initialisers::{self, Initial};
use super::signature::{Signature, Type};

/// Maximum size of a class file.
pub(super) const CLASS_BYTES_MAX: usize = 8 << 20;

const INTERFACE: u16 = 0x0200;
const ABSTRACT: u16 = 0x0400;
const STATIC: u16 = 0x0008;
const TRANSIENT: u16 = 0x0080;
const SYNTHETIC: u16 = 0x1000;
const ENUM: u16 = 0x4000;

/// A class as its class file declares it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Declaration {
    pub(crate) name: String,
    pub(crate) is_interface: bool,
    pub(crate) is_abstract: bool,
    pub(crate) type_parameters: Vec<String>,
    pub(crate) extends: Option<Type>,
    pub(crate) interfaces: Vec<Type>,
    /// The serialized fields, in the order of their declaration.
    pub(crate) fields: Vec<(String, Type)>,
    /// The values that the constructor without parameters gives to fields.
    pub(crate) initial_values: BTreeMap<String, Initial>,
    /// Constant names, if the class is an enum.
    pub(crate) constants: Vec<String>,
    /// The methods, if the class is an interface.
    pub(crate) methods: Vec<Method>,
}

#[derive(Clone, Debug)]
pub(crate) struct Method {
    pub(crate) name: String,
    /// The method's own type parameters, each with its bound.
    pub(crate) type_parameters: Vec<(String, Type)>,
    pub(crate) parameters: Vec<Type>,
    /// The parameter types without generics, which requests name.
    pub(crate) erased: Vec<String>,
    /// The parameter names. They are only present if the class was compiled with `-parameters`.
    pub(crate) names: Vec<String>,
    /// The return type, or `None` for `void`.
    pub(crate) result: Option<Type>,
    pub(crate) exceptions: Vec<String>,
}

/// The attributes of a class, a field or a method.
#[derive(Default)]
struct Attributes<'a> {
    signature: Option<&'a str>,
    names: Vec<String>,
    exceptions: Vec<String>,
    code: Option<Reader<'a>>,
}

/// A field or a method.
struct Member<'a> {
    flags: u16,
    name: &'a str,
    descriptor: &'a str,
    attributes: Attributes<'a>,
}

impl<'a> Attributes<'a> {
    fn read(reader: &mut Reader<'a>, constants: &Constants<'a>) -> Option<Self> {
        let mut attributes = Self::default();
        for _ in 0..reader.u16()? {
            let name = constants.text(reader.u16()?);
            let mut content = reader.counted()?;

            match name {
                Some("Signature") => attributes.signature = constants.text(content.u16()?),
                Some("Exceptions") => attributes.exceptions = classes(&mut content, constants)?,
                Some("Code") => attributes.code = content.take(4).and_then(|_| content.counted()),
                Some("MethodParameters") => {
                    for _ in 0..content.u8()? {
                        let name = constants.text(content.u16()?).unwrap_or_default();
                        attributes.names.push(name.to_owned());
                        content.u16()?;
                    }
                }
                _ => {}
            }
        }
        Some(attributes)
    }
}

impl<'a> Member<'a> {
    fn read(reader: &mut Reader<'a>, constants: &Constants<'a>) -> Option<Self> {
        Some(Self {
            flags: reader.u16()?,
            name: constants.text(reader.u16()?)?,
            descriptor: constants.text(reader.u16()?)?,
            attributes: Attributes::read(reader, constants)?,
        })
    }

    fn signature(&self) -> Signature<'a> {
        Signature(self.attributes.signature.unwrap_or(self.descriptor))
    }

    fn into_method(self) -> Option<Method> {
        let mut signature = self.signature();
        let type_parameters = signature.parameters()?;
        signature.accept('(').then_some(())?;
        let parameters = signature.by_ref().collect();
        signature.accept(')').then_some(())?;

        let erased = Signature(self.descriptor.strip_prefix('(')?);
        Some(Method {
            name: self.name.to_owned(),
            type_parameters,
            parameters,
            erased: erased.map(|parameter| parameter.raw()).collect(),
            names: self.attributes.names,
            result: signature.next(),
            exceptions: self.attributes.exceptions,
        })
    }
}

/// Reads a counted list of classes.
fn classes(reader: &mut Reader<'_>, constants: &Constants<'_>) -> Option<Vec<String>> {
    let mut names = Vec::new();
    for _ in 0..reader.u16()? {
        names.extend(constants.class(reader.u16()?));
    }
    Some(names)
}

/// Parses a class file. Returns `None` if it is invalid.
pub(crate) fn read(bytes: &[u8]) -> Option<Declaration> {
    let mut reader = Reader(bytes.strip_prefix(b"\xca\xfe\xba\xbe")?);
    reader.take(4)?;
    let constants = Constants::read(&mut reader)?;
    let flags = reader.u16()?;
    let mut class = Declaration {
        is_interface: flags & INTERFACE != 0,
        is_abstract: flags & ABSTRACT != 0,
        name: constants.class(reader.u16()?)?,
        extends: constants.class(reader.u16()?).as_deref().map(Type::class),
        interfaces: classes(&mut reader, &constants)?
            .iter()
            .map(|it| Type::class(it))
            .collect(),
        ..Declaration::default()
    };

    for _ in 0..reader.u16()? {
        let field = Member::read(&mut reader, &constants)?;
        if field.flags & ENUM != 0 {
            class.constants.push(field.name.to_owned());
        } else if field.flags & (STATIC | TRANSIENT | SYNTHETIC) == 0 && flags & ENUM == 0 {
            let declared = field
                .signature()
                .next()
                .or_else(|| Signature(field.descriptor).next());
            class.fields.push((field.name.to_owned(), declared?));
        }
    }

    for _ in 0..reader.u16()? {
        let method = Member::read(&mut reader, &constants)?;
        if class.is_interface && method.flags & (STATIC | SYNTHETIC) == 0 {
            class.methods.extend(method.into_method());
        } else if let ("<init>", "()V") = (method.name, method.descriptor)
            && let Some(code) = method.attributes.code
        {
            class.initial_values = initialisers::read(code, &constants);
        }
    }

    let signature = Attributes::read(&mut reader, &constants).and_then(|it| it.signature);
    if let Some(mut signature) = signature.map(Signature)
        && let Some(parameters) = signature.parameters()
    {
        class.type_parameters = parameters.into_iter().map(|(name, _)| name).collect();
        class.extends = signature.next().or(class.extends);
        class.interfaces = signature.collect();
    }
    Some(class)
}
