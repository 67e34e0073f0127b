# Publishes the book, with the playground in its directory `playground`, on GitHub Pages.
name: pages
on:
  push:
    branches: [main]
permissions:
  contents: read
concurrency: pages

jobs:
  publish:
    runs-on: ubuntu-24.04
    environment: github-pages
    permissions:
      contents: read
      pages: write
      id-token: write
    steps:
      - uses: actions/checkout@v7
      - run: testing/docs/build-book
        env:
          MDBOOK_OUTPUT__HTML__GIT_REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}
      - run: playground/run build
      - run: cp -R target/playground target/book/playground
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/book
      - uses: actions/deploy-pages@v5
