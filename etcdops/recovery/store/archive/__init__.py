"""The WAL archive, which is the directory log/ of the store.

The archiver stores consecutive WAL entries as a *segment*, and later combines the
segments of each hour into tar files called *bundles*. docs/store-format.md specifies
both.
"""
