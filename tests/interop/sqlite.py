"""Reads {"rows": [...], "queries": [...]} as JSON, and prints the rows of each query."""

import json
import sqlite3
import sys

job = json.load(sys.stdin)
database = sqlite3.connect(":memory:")
database.execute("PRAGMA case_sensitive_like = ON")
database.execute("CREATE TABLE payload (timestamp, key, a REAL, b REAL, s TEXT)")
database.executemany("INSERT INTO payload VALUES (?, ?, ?, ?, ?)", job["rows"])
print(json.dumps([database.execute(query).fetchall() for query in job["queries"]]))
