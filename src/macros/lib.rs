//! An attribute that makes large `#[async_trait]` implementations quick to compile.
//!
//! `#[async_trait]` gives each method `where` clauses on its lifetimes. Under such clauses, rustc
//! does not cache the proof that a type is `Send`. So each method repeats that proof for every type
//! that its future can reach, which for a facade is every component of the peer.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::visit_mut::VisitMut;
use syn::{FnArg, Generics, Ident, ImplItem, ImplItemFn, ItemImpl, Lifetime, Type};
use syn::{parse_macro_input, parse_quote};

/// The name that `#[async_trait]` gives to the lifetime of a future.
const FUTURE_LIFETIME: &str = "async_trait";

/// Moves the bodies of asynchronous methods into private methods without `where` clauses.
///
/// Write it below `#[async_trait]`, on an implementation for a type of the same crate. It changes
/// no behaviour and adds no allocation.
#[proc_macro_attribute]
pub fn outline_futures(_arguments: TokenStream, item: TokenStream) -> TokenStream {
    let mut implementation = parse_macro_input!(item as ItemImpl);
    let trait_name = implementation.trait_.as_ref();
    let Some(trait_name) = trait_name.and_then(|(path, _)| path.segments.last()) else {
        return quote!(compile_error!("outline_futures needs the implementation of a trait");)
            .into();
    };
    let prefix = trait_name.ident.to_string().to_lowercase();

    let mut outlined = Vec::new();
    for item in &mut implementation.items {
        if let ImplItem::Fn(method) = item
            && returns_future(method)
        {
            let name = format_ident!("{prefix}_{}", method.sig.ident);
            outlined.push(with_one_lifetime(method, &name));
            forward(method, &name);
        }
    }
    if outlined.is_empty() {
        return quote!(compile_error!("write outline_futures below async_trait");).into();
    }

    let self_type: &Type = &implementation.self_ty;
    quote! {
        #implementation

        impl #self_type {
            #(#outlined)*
        }
    }
    .into()
}

fn returns_future(method: &ImplItemFn) -> bool {
    let mut lifetimes = method.sig.generics.lifetimes();
    lifetimes.any(|parameter| parameter.lifetime.ident == FUTURE_LIFETIME)
}

/// Returns a copy of a method in which every argument has the lifetime of the future.
fn with_one_lifetime(method: &ImplItemFn, name: &Ident) -> ImplItemFn {
    let mut copy = method.clone();
    copy.sig.ident = name.clone();

    let generics = std::mem::take(&mut copy.sig.generics);
    UnifyLifetimes(&generics).visit_signature_mut(&mut copy.sig);
    copy.sig.generics = parse_quote!(<'async_trait>);
    copy
}

/// Replaces the body of a method with a call of the method `name`.
fn forward(method: &mut ImplItemFn, name: &Ident) {
    let mut arguments = Vec::new();
    for (index, input) in method.sig.inputs.iter_mut().enumerate() {
        match input {
            FnArg::Receiver(receiver) => {
                let token = receiver.self_token;
                arguments.push(quote!(#token));
            }
            FnArg::Typed(typed) => {
                let argument = format_ident!("argument_{index}");
                *typed.pat = parse_quote!(#argument);
                arguments.push(quote!(#argument));
            }
        }
    }

    method.block = parse_quote!({ Self::#name(#(#arguments),*) });
}

/// Renames the lifetimes that the generics declare to the lifetime of the future.
struct UnifyLifetimes<'a>(&'a Generics);

impl VisitMut for UnifyLifetimes<'_> {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        let mut declared = self.0.lifetimes();
        if declared.any(|parameter| parameter.lifetime.ident == lifetime.ident) {
            *lifetime = parse_quote!('async_trait);
        }
    }
}
