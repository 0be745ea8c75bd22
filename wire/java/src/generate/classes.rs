//! The classes of the jars, and what follows from their inheritance and their fields.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::class::Declaration;
use crate::types::signature::{Bindings, OBJECT, Type};

/// Maximum number of a class's supertypes that are followed.
const SUPERTYPES_MAX: usize = 256;
/// Maximum number of classes for which an enum is generated.
pub(super) const VARIANTS_MAX: usize = 32;

/// A superclass or an interface, with the type arguments that its subtype gives it.
pub(super) struct Supertype<'a> {
    pub(super) declared: Type,
    pub(super) declaration: Option<&'a Declaration>,
    pub(super) bindings: Bindings,
}

/// The kind of Rust type that represents a class of the jars.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Shape {
    Constants,
    Struct,
    /// A subclass of this list, set or map of the JDK. Java sends only its items.
    Collection(Type),
    /// An enum of these classes, one of which a value of the declared class has.
    Choice(Vec<String>),
    /// A dynamic value, for this reason.
    Dynamic(String),
}

pub(super) fn is_of_jdk(class: &str) -> bool {
    class.starts_with("java.") || class.starts_with("javax.") || !class.contains('.')
}

pub(super) fn is_jdk_map(class: &str) -> bool {
    class.starts_with("java.util.") && class.ends_with("Map")
}

pub(super) fn is_jdk_collection(class: &str) -> bool {
    let kinds = ["List", "Collection", "Iterable", "Queue", "Deque", "Set"];
    class.starts_with("java.")
        && class != "java.util.BitSet"
        && kinds.iter().any(|kind| class.ends_with(kind))
}

pub(super) struct Classes<'a> {
    declarations: &'a BTreeMap<String, Declaration>,
    /// The direct subclasses and implementations of each class.
    subtypes: BTreeMap<String, Vec<&'a Declaration>>,
}

impl<'a> Classes<'a> {
    pub(super) fn new(declarations: &'a BTreeMap<String, Declaration>) -> Self {
        let mut subtypes: BTreeMap<String, Vec<&Declaration>> = BTreeMap::new();
        for class in declarations.values() {
            for parent in class.extends.iter().chain(&class.interfaces) {
                subtypes.entry(parent.raw()).or_default().push(class);
            }
        }

        Self {
            declarations,
            subtypes,
        }
    }

    pub(super) fn get(&self, class: &str) -> Option<&'a Declaration> {
        self.declarations.get(class)
    }

    pub(super) fn has_subtypes(&self, class: &str) -> bool {
        self.subtypes.contains_key(class)
    }

    /// Returns a class with its own type parameters as the arguments.
    pub(super) fn generic_type(&self, class: &str) -> Type {
        let parameters = self
            .get(class)
            .into_iter()
            .flat_map(|it| &it.type_parameters);
        Type::Class(
            class.to_owned(),
            parameters.cloned().map(Type::Variable).collect(),
        )
    }

    fn resolve(&self, declared: Type) -> Supertype<'a> {
        let declaration = self.get(&declared.raw());
        let parameters = declaration.into_iter().flat_map(|it| &it.type_parameters);
        Supertype {
            bindings: parameters
                .cloned()
                .zip(declared.arguments().to_vec())
                .collect(),
            declared,
            declaration,
        }
    }

    /// Returns a type followed by its superclasses, up to the first that the jars lack.
    pub(super) fn lineage(&self, declared: Type) -> Vec<Supertype<'a>> {
        let parent = |child: &Supertype<'a>| {
            let parent = child.declaration?.extends.as_ref()?;
            Some(self.resolve(parent.substitute(&child.bindings)))
        };
        let lineage = std::iter::successors(Some(self.resolve(declared)), parent);
        lineage.take(SUPERTYPES_MAX).collect()
    }

    /// Returns a type followed by all its superclasses and interfaces, nearest first.
    pub(super) fn supertypes(&self, declared: Type) -> Vec<Supertype<'a>> {
        let mut seen = BTreeSet::from([declared.raw()]);
        let mut found = vec![self.resolve(declared)];

        for next in 0..SUPERTYPES_MAX {
            let Some(child) = found.get(next) else {
                break;
            };
            let parents = child
                .declaration
                .iter()
                .flat_map(|it| it.extends.iter().chain(&it.interfaces));
            let parents = parents.filter(|parent| seen.insert(parent.raw()));
            let parents: Vec<_> = parents
                .map(|it| self.resolve(it.substitute(&child.bindings)))
                .collect();
            found.extend(parents);
        }
        found
    }

    /// Returns the fields of a class in terms of its own type parameters, with the inherited ones.
    pub(super) fn fields(&self, class: &str) -> Vec<(&'a str, Type)> {
        let mut fields: Vec<(&str, Type)> = Vec::new();
        for ancestor in self.lineage(self.generic_type(class)) {
            for (name, declared) in ancestor.declaration.iter().flat_map(|it| &it.fields) {
                // Hessian cannot tell a field from the inherited one that it hides.
                if fields.iter().all(|(known, _)| known != name) {
                    fields.push((name, declared.substitute(&ancestor.bindings)));
                }
            }
        }
        fields
    }

    /// Returns the shape of a value whose class is exactly `class`.
    pub(super) fn exact_shape(&self, class: &str) -> Shape {
        if self.get(class).is_some_and(|it| !it.constants.is_empty()) {
            return Shape::Constants;
        }
        let Some(root) = self.lineage(self.generic_type(class)).pop() else {
            return Shape::Struct;
        };

        match &*root.declared.raw() {
            OBJECT | "java.lang.Record" if self.get(class).is_some() => Shape::Struct,
            name if is_jdk_map(name) || is_jdk_collection(name) => {
                let is_used = |parameter: &Type| root.declared.arguments().contains(parameter);
                if self.generic_type(class).arguments().iter().all(is_used) {
                    Shape::Collection(root.declared)
                } else {
                    Shape::Dynamic("its items do not use all its type parameters".into())
                }
            }
            name if name == class && is_of_jdk(name) => {
                Shape::Dynamic("it has no Rust type".into())
            }
            name if name == class => Shape::Dynamic("it is not in the jars".into()),
            name if is_of_jdk(name) => Shape::Dynamic(format!("it extends {name}")),
            name => Shape::Dynamic(format!("its superclass {name} is not in the jars")),
        }
    }

    /// Returns the shape of a value that is declared as `class`.
    pub(super) fn shape(&self, class: &str) -> Shape {
        let exact = self.exact_shape(class);
        let is_abstract = self.get(class).is_some_and(|it| it.is_abstract);
        if exact != Shape::Struct || !is_abstract && !self.has_subtypes(class) {
            return exact;
        }

        let mut family = vec![class];
        for next in 0.. {
            let Some(parent) = family.get(next).filter(|_| next <= 4 * VARIANTS_MAX) else {
                break;
            };
            for child in self.subtypes.get(*parent).into_iter().flatten() {
                if !family.contains(&&*child.name) {
                    family.push(&child.name);
                }
            }
        }

        let is_variant = |name: &&str| {
            let simple = name.rsplit('$').next().unwrap_or_default();
            let is_anonymous = simple.starts_with(|first: char| first.is_ascii_digit());
            let is_concrete = self.get(name).is_some_and(|it| !it.is_abstract);
            is_concrete && !is_anonymous && self.exact_shape(name) == Shape::Struct
        };
        let variants: Vec<String> = family
            .into_iter()
            .filter(is_variant)
            .map(str::to_owned)
            .collect();
        match variants.len() {
            0 => Shape::Dynamic("the jars have no class that implements it".into()),
            1..=VARIANTS_MAX => Shape::Choice(variants),
            _ => Shape::Dynamic(format!("it has more than {VARIANTS_MAX} subclasses")),
        }
    }

    /// Returns the type that `subclass` has when its value is a `base` with that class's own type
    /// parameters as the arguments.
    pub(super) fn as_subtype(&self, subclass: &str, base: &str) -> Type {
        let generic = self.generic_type(subclass);
        let supertypes = self.supertypes(generic.clone());
        let inherited = supertypes.iter().find(|it| it.declared.raw() == base);

        let given = inherited.into_iter().flat_map(|it| &it.bindings);
        let bindings = given.filter_map(|(parameter, argument)| match argument {
            Type::Variable(own) => Some((own.clone(), Type::Variable(parameter.clone()))),
            _ => None,
        });
        generic.substitute(&bindings.collect())
    }

    /// Adds the structs that a type can hold, each with whether no collection lies between.
    fn add_held(&self, declared: &Type, is_direct: bool, held: &mut Vec<(String, bool)>) {
        let class = declared.raw();
        match (declared, self.shape(&class)) {
            (Type::Array(element), _) => return self.add_held(element, false, held),
            (_, Shape::Struct) => held.push((class.clone(), is_direct)),
            (_, Shape::Choice(variants)) => {
                held.extend(variants.into_iter().map(|it| (it, is_direct)))
            }
            _ => {}
        }

        for argument in declared.arguments() {
            self.add_held(argument, is_direct && !is_of_jdk(&class), held);
        }
    }

    /// Returns whether a struct is on a cycle with a field that is not a collection, such as a link
    /// to a parent. Its values may then refer to themselves.
    pub(super) fn is_linked(&self, class: &str) -> bool {
        let mut seen = BTreeSet::new();
        let mut open = vec![(class.to_owned(), false)];

        while let Some((current, has_link)) = open.pop() {
            let mut held = Vec::new();
            for (_, declared) in self.fields(&current) {
                self.add_held(&declared, true, &mut held);
            }
            let next = held
                .into_iter()
                .map(|(class, is_direct)| (class, has_link || is_direct));
            open.extend(next.filter(|next| seen.insert(next.clone())));
        }
        seen.contains(&(class.to_owned(), true))
    }
}
