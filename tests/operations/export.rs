//! `export` and `import messages`.
