//! Only a whole replica leads, and a restored store is recognised.
