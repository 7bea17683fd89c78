//! Variables, flags that all commands share, completions and manual pages.
