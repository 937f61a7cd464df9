// Independent readers of the lake's files: DuckDB and hyparquet.
'use strict';
const { execFileSync } = require('child_process');
const fs = require('fs');
const { DuckDBInstance } = require('@duckdb/node-api');

// Integers beyond 2^53 become text, timestamps milliseconds, and bytes hexadecimal.
function plain(value) {
    if (typeof value === 'bigint')
        return Number.isSafeInteger(Number(value)) ? Number(value) : String(value);
    if (value instanceof Date)
        return value.getTime();
    if (value instanceof Uint8Array)
        return Buffer.from(value).toString('hex');
    if (Array.isArray(value))
        return value.map(plain);
    if (value && typeof value === 'object')
        return Object.fromEntries(Object.entries(value).map(([key, member]) => [key, plain(member)]));
    return value ?? null;
}

// hyparquet has no zstd of its own.
const compressors = { ZSTD: input => new Uint8Array(execFileSync('zstd', ['-d'], { input })) };

exports.start = async () => {
    const hyparquet = await import('hyparquet');
    const database = await DuckDBInstance.create(':memory:', { threads: '1', autoinstall_known_extensions: 'false' });
    const connection = await database.connect();
    const load = file => new Uint8Array(fs.readFileSync(file)).buffer;

    return {
        duckdb: async sql => plain((await connection.runAndReadAll(sql)).getRowObjectsJS()),
        hyparquet: async file => plain(await hyparquet.parquetReadObjects({ file: load(file), utf8: false, compressors })),
        parquetMetadata: file => plain(hyparquet.parquetMetadata(load(file))),
    };
};
