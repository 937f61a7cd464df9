// openapi.js FILE - ends with 1 and says why when it is not a valid OpenAPI document.
'use strict'
const parser = require('@apidevtools/swagger-parser')

parser.validate(process.argv[2]).then(
  (api) => console.log(`${Object.keys(api.paths).length} paths`),
  (error) => {
    console.error(error.message)
    process.exit(1)
  })
