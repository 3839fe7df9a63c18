"""The admission, order and completion of writes, reads and watches."""
