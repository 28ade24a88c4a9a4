"""`fencewatch watch`: reads a work table with SELECT only, and mirrors its unfinished rows for the pages."""
